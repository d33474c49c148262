//! Looks up SRV records at the name servers of `/etc/resolv.conf`. This needs its own DNS client,
//! because the C library's portable functions look up only IP addresses.

#![allow(clippy::disallowed_methods, reason = "discovery is not simulated")]

use resolv_conf::Config;
use simple_dns::rdata::RData;
use simple_dns::{CLASS, Name, Packet, PacketFlag, Question, RCODE, TYPE};
use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::time::Duration;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpStream, UdpSocket};
use tokio::time::timeout;

const DNS_PORT: u16 = 53;

/// Returns the `host:port` of each SRV record of `name`. Fails if there is none.
pub(super) async fn lookup_srv_targets(name: &str) -> Result<Vec<String>, String> {
    // As in the C library, the defaults apply if the file is missing or a line is invalid.
    let (config, _) = Config::parse_with_errors(&std::fs::read("/etc/resolv.conf").unwrap_or_default());
    let mut first_error = None;
    for candidate in with_search_domains(name, &config) {
        match query_servers(&candidate, &config).await {
            Ok(targets) if targets.is_empty() => {}
            Ok(targets) => return Ok(targets),
            // Try the remaining candidates. A name server may refuse only the names outside its own
            // domains, and still answer for another candidate.
            Err(error) => first_error = first_error.or(Some(error)),
        }
    }
    Err(match first_error {
        Some(error) => format!("found no SRV records of {name}: {error}"),
        None => format!("{name} has no SRV records"),
    })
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
/// if `name` does not exist.
async fn query_servers(name: &str, config: &Config) -> Result<Vec<String>, String> {
    let mut query = Packet::new_query(rand::random());
    query.set_flags(PacketFlag::RECURSION_DESIRED);
    let parsed_name = Name::new(name).map_err(|_| format!("{name:?} is not a valid domain name"))?;
    query.questions.push(Question::new(parsed_name, TYPE::SRV.into(), CLASS::IN.into(), false));

    let time_limit = Duration::from_secs(config.timeout.max(1).into());
    let mut failure = String::new();
    for _ in 0..config.attempts.max(1) {
        for server in config.get_nameservers_or_local() {
            let server = SocketAddr::new(server.into(), DNS_PORT);
            failure = match timeout(time_limit, query_server(server, &query)).await {
                Ok(Ok(targets)) => return Ok(targets),
                Ok(Err(error)) => format!("name server {server}: {error}"),
                Err(_) => format!("name server {server} does not answer"),
            };
        }
    }
    Err(format!("cannot look up {name}: {failure}"))
}

async fn query_server(server: SocketAddr, query: &Packet<'_>) -> io::Result<Vec<String>> {
    let request = query.build_bytes_vec().map_err(io::Error::other)?;
    let mut response = exchange_by_udp(server, &request).await?;
    // Retry over TCP if the response is truncated, possibly in the middle of a record. A datagram
    // holds only a few records, and a partial list would bootstrap a different cluster.
    if !Packet::parse(&response).is_ok_and(|answer| !answer.has_flags(PacketFlag::TRUNCATION)) {
        response = exchange_by_tcp(server, &request).await?;
    }
    let answer = Packet::parse(&response).map_err(io::Error::other)?;
    if !matches!(answer.rcode(), RCODE::NoError | RCODE::NameError) {
        return Err(io::Error::other(format!("the SRV query failed with the DNS response code {:?}", answer.rcode())));
    }
    let targets = answer.answers.iter().filter_map(|record| match &record.rdata {
        // Servers may change the case of a name from one answer to the next.
        RData::SRV(srv) => Some(format!("{}:{}", srv.target.to_string().to_ascii_lowercase(), srv.port)),
        _ => None,
    });
    Ok(targets.collect())
}

async fn exchange_by_udp(server: SocketAddr, request: &[u8]) -> io::Result<Vec<u8>> {
    let any: IpAddr = if server.is_ipv4() { Ipv4Addr::UNSPECIFIED.into() } else { Ipv6Addr::UNSPECIFIED.into() };
    let socket = UdpSocket::bind((any, 0)).await?;
    socket.connect(server).await?;
    socket.send(request).await?;
    let mut buffer = vec![0; u16::MAX.into()];
    loop {
        let length = socket.recv(&mut buffer).await?;
        // A response begins with the two bytes of its query's ID.
        if buffer[..length].starts_with(&request[..2]) {
            return Ok(buffer[..length].to_vec());
        }
    }
}

async fn exchange_by_tcp(server: SocketAddr, request: &[u8]) -> io::Result<Vec<u8>> {
    let mut stream = TcpStream::connect(server).await?;
    stream.write_all(&[&(request.len() as u16).to_be_bytes(), request].concat()).await?;
    let mut response = vec![0; stream.read_u16().await?.into()];
    stream.read_exact(&mut response).await?;
    Ok(response)
}
