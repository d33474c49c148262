//! Looks up SRV records at the name servers of `/etc/resolv.conf`. This needs its own DNS client,
//! because the C library's portable functions look up only IP addresses.

#![allow(clippy::disallowed_methods, reason = "discovery is not simulated")]

use resolv_conf::Config;
use simple_dns::rdata::{OPT, RData};
use simple_dns::{CLASS, Name, Packet, PacketFlag, Question, RCODE, TYPE};
use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::time::Duration;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpStream, UdpSocket};
use tokio::time::timeout;

const DNS_PORT: u16 = 53;
/// The size of the largest datagram that a query invites.
const DATAGRAM_BYTES_MAX: u16 = 4096;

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
    let (config, _) = Config::parse_with_errors(&std::fs::read("/etc/resolv.conf").unwrap_or_default());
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
            match query_server(server, query.clone(), time_limit).await {
                Ok(Some(targets)) => return Ok(targets),
                Ok(None) => {}
                Err(error) => failure = Some(format!("cannot look up {name}: name server {server}: {error}")),
            }
        }
    }
    failure.map_or(Ok(Vec::new()), Err)
}

/// Returns the targets of all records, or `None` if the server refuses the name.
///
/// TCP comes first, because servers such as Consul's leave records out of a datagram without
/// marking it as truncated. If the server has no TCP, EDNS tells it that a datagram may hold them
/// all.
async fn query_server(
    server: SocketAddr,
    mut query: Packet<'_>,
    time_limit: Duration,
) -> io::Result<Option<Vec<String>>> {
    let request = query.build_bytes_vec().map_err(io::Error::other)?;
    let response = match timeout(time_limit, exchange_by_tcp(server, &request)).await {
        Ok(Ok(response)) => response,
        Ok(Err(_)) | Err(_) => {
            *query.opt_mut() =
                Some(OPT { opt_codes: Vec::new(), udp_packet_size: DATAGRAM_BYTES_MAX, version: 0, flags: 0 });
            let request = query.build_bytes_vec().map_err(io::Error::other)?;
            let exchanged = timeout(time_limit, exchange_by_udp(server, &request)).await;
            exchanged.map_err(|_| io::Error::other("it does not answer"))??
        }
    };
    let answer = Packet::parse(&response).map_err(io::Error::other)?;
    if answer.has_flags(PacketFlag::TRUNCATION) {
        return Err(io::Error::other("its answer is truncated: allow DNS over TCP"));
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

#[cfg(test)]
mod tests {
    use super::*;
    use simple_dns::ResourceRecord;
    use simple_dns::rdata::SRV;
    use tokio::net::TcpListener;

    /// How many of its five records a name server puts into a datagram.
    #[derive(Clone, Copy)]
    enum Datagram {
        AlwaysThree,
        ThreeWithoutEdns,
        ThreeAndTruncated,
    }

    fn answer(request: &[u8], count: u16, flags: PacketFlag) -> Vec<u8> {
        let mut answer = Packet::parse(request).unwrap().into_reply();
        answer.set_flags(flags);
        for port in 0..count {
            let srv = SRV { priority: 0, weight: 0, port, target: Name::new_unchecked("member.test") };
            answer.answers.push(ResourceRecord::new(Name::new_unchecked("shop.test"), CLASS::IN, 0, RData::SRV(srv)));
        }
        answer.build_bytes_vec().unwrap()
    }

    /// Returns how many records a query finds at such a name server.
    async fn records_found(has_tcp: bool, datagram: Datagram) -> io::Result<usize> {
        let (tcp, udp) = loop {
            let tcp = TcpListener::bind("127.0.0.1:0").await?;
            if let Ok(udp) = UdpSocket::bind(tcp.local_addr()?).await {
                break (tcp, udp);
            }
        };
        let server = udp.local_addr()?;
        tokio::spawn(async move {
            let (mut stream, _) = tcp.accept().await.unwrap();
            let mut request = vec![0; stream.read_u16().await.unwrap().into()];
            stream.read_exact(&mut request).await.unwrap();
            if has_tcp {
                let response = answer(&request, 5, PacketFlag::empty());
                stream.write_u16(response.len() as u16).await.unwrap();
                stream.write_all(&response).await.unwrap();
            }
        });
        tokio::spawn(async move {
            let mut buffer = [0; 512];
            let (length, client) = udp.recv_from(&mut buffer).await.unwrap();
            let request = &buffer[..length];
            let response = match datagram {
                Datagram::ThreeWithoutEdns if Packet::parse(request).unwrap().opt().is_some() => {
                    answer(request, 5, PacketFlag::empty())
                }
                Datagram::AlwaysThree | Datagram::ThreeWithoutEdns => answer(request, 3, PacketFlag::empty()),
                Datagram::ThreeAndTruncated => answer(request, 3, PacketFlag::TRUNCATION),
            };
            udp.send_to(&response, client).await.unwrap();
        });
        let targets = query_server(server, Packet::new_query(1), Duration::from_secs(60)).await?;
        Ok(targets.unwrap_or_default().len())
    }

    #[tokio::test]
    async fn a_query_finds_all_records_or_fails() {
        assert_eq!(records_found(true, Datagram::AlwaysThree).await.unwrap(), 5);
        assert_eq!(records_found(false, Datagram::ThreeWithoutEdns).await.unwrap(), 5);
        assert!(records_found(false, Datagram::ThreeAndTruncated).await.is_err());
    }
}
