#!/bin/sh
# Makes the samples of `../usual_files.rs` with OpenSSL 3. Each file has a certificate and its key,
# which protects nothing.
set -eu
samples=$(cd "$(dirname "$0")" && pwd)
work=$(mktemp -d)
trap 'rm -r "$work"' EXIT
cd "$work"
touch index
echo 01 > serial
printf '%s\n' '[ca]' default_ca=it '[it]' database=index serial=serial new_certs_dir=. policy=any \
    default_md=default default_crl_days=30 unique_subject=no '[any]' > ca.cnf

curve() { openssl ecparam -genkey -name "$1"; }

# issue NAME SIGNER SUBJECT [EXTENSION...] reads the key from its input.
issue() {
    name=$1 signer=$2 subject=$3
    shift 3
    cat > key
    openssl req -new -key key -subj "$subject" -out request
    if [ $# -gt 0 ]; then
        printf '%s\n' "$@" > extensions
        set -- -extfile extensions
    fi
    if [ "$signer" = "$name" ]; then
        set -- "$@" -selfsign -keyfile key
    else
        set -- "$@" -cert "$signer.pem" -keyfile "$signer.pem"
    fi
    openssl ca -config ca.cnf -batch -notext -preserveDN -in request -out certificate \
        -startdate 20200101000000Z -enddate "${end:-21200101000000Z}" "$@"
    cat certificate key > "$name.pem"
}

ca=basicConstraints=critical,CA:TRUE host=subjectAltName=IP:10.0.0.1
openssl genrsa -traditional 2048 | issue company company /DC=com/DC=example/C=US/OU=a/OU=b/CN=Root $ca
curve secp384r1 | issue p384 p384 /CN=p384 $ca
openssl genpkey -algorithm ed25519 | issue ed25519 ed25519 /CN=ed25519 $ca
curve secp521r1 | issue p521 p521 /CN=p521 $ca
curve prime256v1 | issue constrained constrained /CN=constrained $ca 'nameConstraints=permitted;DNS:example.com'
curve prime256v1 | end=20210101000000Z issue expired expired /CN=expired $ca
curve prime256v1 | issue self self /CN=self $ca $host
curve prime256v1 | issue intermediate company /CN=intermediate $ca
curve prime256v1 | issue below-intermediate intermediate /CN=node $host
curve prime256v1 | issue below-p521 p521 /CN=node $host
curve prime256v1 | issue version1 company /CN=node
curve prime256v1 | issue nameless company /CN=node basicConstraints=CA:FALSE

list() { openssl ca -config ca.cnf -cert company.pem -keyfile company.pem "$@"; }
list -gencrl -out empty.crl
list -revoke intermediate.pem
list -gencrl -out intermediate.crl
for name in company p384 ed25519 p521 constrained expired self intermediate below-intermediate below-p521 \
    version1 nameless; do
    cp "$name.pem" "$samples"
done
cp ./*.crl "$samples"
