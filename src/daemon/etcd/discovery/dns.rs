//! Looks up SRV records at the name servers of `/etc/resolv.conf`. This needs its own DNS client,
//! because the C library's portable functions look up only IP addresses.
//!
//! It asks over TCP only, because servers such as Consul's leave records out of a datagram without
//! marking it as truncated.

#![allow(clippy::disallowed_methods, reason = "discovery is not simulated")]

use paxos_runtime::util::text_file;
use resolv_conf::Config;
use simple_dns::rdata::RData;
use simple_dns::{CLASS, Name, Packet, PacketFlag, Question, RCODE, TYPE};
use std::io;
use std::net::SocketAddr;
use std::time::Duration;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::time::timeout;

const DNS_PORT: u16 = 53;

/// The SRV records of one name.
pub(super) struct SrvRecords {
    /// The fully qualified name, with a final dot.
    pub(super) name: String,
    /// The `host:port` of each record.
    pub(super) targets: Vec<String>,
}

/// Returns all SRV records of `name`, or `None` if it has none. Fails if that is unknown.
pub(super) async fn lookup_srv_records(name: &str) -> Result<Option<SrvRecords>, String> {
    // As in the C library, the defaults apply if the file is missing or a line is invalid.
    let (config, _) = Config::parse_with_errors(&text_file::read_bytes("/etc/resolv.conf").unwrap_or_default());
    for candidate in with_search_domains(name, &config) {
        // A failure ends the search. A later candidate may have other records than the one that the
        // other members have found.
        let targets = query_servers(&candidate, &config).await?;
        if !targets.is_empty() {
            return Ok(Some(SrvRecords { name: format!("{candidate}."), targets }));
        }
    }
    Ok(None)
}

/// Returns the fully qualified names that `name` may stand for, in the order in which to try them.
fn with_search_domains(name: &str, config: &Config) -> Vec<String> {
    if let Some(absolute) = name.strip_suffix('.') {
        return vec![absolute.into()];
    }
    let domains = config.get_last_search_or_domain().map(|domain| domain.trim_end_matches('.'));
    let mut names = Vec::from_iter(domains.filter(|it| !it.is_empty()).map(|domain| format!("{name}.{domain}")));
    let is_tried_first = name.matches('.').count() >= config.ndots as usize;
    names.insert(if is_tried_first { 0 } else { names.len() }, name.into());
    names
}

/// Queries the name servers in turn, and returns the targets in the first answer. The list is empty
/// if `name` does not exist, or if all servers refuse it as outside their domains.
async fn query_servers(name: &str, config: &Config) -> Result<Vec<String>, String> {
    let mut query = Packet::new_query(rand::random());
    query.set_flags(PacketFlag::RECURSION_DESIRED);
    let parsed_name = Name::new(name).map_err(|_| format!("{name:?} is not a valid domain name"))?;
    query.questions.push(Question::new(parsed_name, TYPE::SRV.into(), CLASS::IN.into(), false));

    let time_limit = Duration::from_secs(config.timeout.max(1).into());
    let mut failure = None;
    for _ in 0..config.attempts.max(1) {
        for server in config.get_nameservers_or_local() {
            let server = SocketAddr::new(server.into(), DNS_PORT);
            match query_server(server, &query, time_limit).await {
                Ok(Some(targets)) => return Ok(targets),
                Ok(None) => {}
                Err(error) => failure = Some(format!("cannot look up {name}: name server {server}: {error}")),
            }
        }
    }
    failure.map_or(Ok(Vec::new()), Err)
}

/// Returns the targets of all records, or `None` if the server refuses the name.
async fn query_server(server: SocketAddr, query: &Packet<'_>, time_limit: Duration) -> io::Result<Option<Vec<String>>> {
    let request = query.build_bytes_vec().map_err(io::Error::other)?;
    let exchanged = timeout(time_limit, exchange(server, &request)).await.unwrap_or_else(|elapsed| Err(elapsed.into()));
    let response = exchanged.map_err(|error| {
        io::Error::other(format!("it does not answer over TCP ({error}): allow DNS over TCP, or use --initial-cluster"))
    })?;
    let answer = Packet::parse(&response).map_err(io::Error::other)?;
    if answer.has_flags(PacketFlag::TRUNCATION) {
        return Err(io::Error::other("its answer is truncated"));
    }
    let targets = answer.answers.iter().filter_map(|record| match &record.rdata {
        // Servers may change the case of a name from one answer to the next.
        RData::SRV(srv) => Some(format!("{}:{}", srv.target.to_string().to_ascii_lowercase(), srv.port)),
        _ => None,
    });
    match answer.rcode() {
        RCODE::NoError | RCODE::NameError => Ok(Some(targets.collect())),
        RCODE::Refused => Ok(None),
        code => Err(io::Error::other(format!("the SRV query failed with the DNS response code {code:?}"))),
    }
}

async fn exchange(server: SocketAddr, request: &[u8]) -> io::Result<Vec<u8>> {
    let mut stream = TcpStream::connect(server).await?;
    stream.write_all(&[&(request.len() as u16).to_be_bytes(), request].concat()).await?;
    let mut response = vec![0; stream.read_u16().await?.into()];
    stream.read_exact(&mut response).await?;
    Ok(response)
}

#[cfg(test)]
mod tests {
    use super::*;
    use simple_dns::ResourceRecord;
    use simple_dns::rdata::SRV;
    use tokio::net::TcpListener;

    /// Returns how many records a query finds at a name server with five. The server answers with
    /// `flags`, or closes the connection if there are none.
    async fn records_found(flags: Option<PacketFlag>) -> io::Result<usize> {
        let listener = TcpListener::bind("127.0.0.1:0").await?;
        let server = listener.local_addr()?;
        tokio::spawn(async move {
            let (mut stream, _) = listener.accept().await.unwrap();
            let mut request = vec![0; stream.read_u16().await.unwrap().into()];
            stream.read_exact(&mut request).await.unwrap();
            let Some(flags) = flags else { return };
            let mut answer = Packet::parse(&request).unwrap().into_reply();
            answer.set_flags(flags);
            for port in 0..5 {
                let srv = SRV { priority: 0, weight: 0, port, target: Name::new_unchecked("member.test") };
                answer.answers.push(ResourceRecord::new(
                    Name::new_unchecked("shop.test"),
                    CLASS::IN,
                    0,
                    RData::SRV(srv),
                ));
            }
            let response = answer.build_bytes_vec().unwrap();
            stream.write_u16(response.len() as u16).await.unwrap();
            stream.write_all(&response).await.unwrap();
        });
        let targets = query_server(server, &Packet::new_query(1), Duration::from_mins(1)).await?;
        Ok(targets.unwrap_or_default().len())
    }

    #[tokio::test]
    async fn a_query_finds_all_records_or_fails() {
        assert_eq!(records_found(Some(PacketFlag::empty())).await.unwrap(), 5);
        assert!(records_found(Some(PacketFlag::TRUNCATION)).await.unwrap_err().to_string().contains("truncated"));
        assert!(records_found(None).await.unwrap_err().to_string().contains("allow DNS over TCP"));
    }
}
