//! Holds a watch and a lease with etcd-client. `../libraries.py` describes the input and output.

use etcd_client::{Client, Error};
use std::time::Duration;

async fn watch(mut client: Client) -> Result<(), Error> {
    let mut stream = client.watch("key", None).await?;
    while let Some(response) = stream.message().await? {
        for kv in response.events().iter().filter_map(|event| event.kv()) {
            println!("event {}", kv.version());
        }
    }
    Ok(())
}

async fn renew(mut client: Client) -> Result<(), Box<dyn std::error::Error>> {
    let ttl: u32 = tokio::task::spawn_blocking(|| std::io::read_to_string(std::io::stdin())).await??.trim().parse()?;
    let lease = client.lease_grant(ttl.into(), None).await?.id();
    let (mut keeper, mut stream) = client.lease_keep_alive(lease).await?;
    loop {
        keeper.keep_alive().await?;
        println!("renewed {}", stream.message().await?.ok_or("the stream has ended")?.ttl());
        tokio::time::sleep(Duration::from_secs(ttl.into()) / 3).await;
    }
}

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<(), Error> {
    let client = Client::connect([std::env::args().nth(1).expect("an endpoint")], None).await?;
    let watching = async { eprintln!("watch: {:?}", watch(client.clone()).await) };
    let renewing = async { eprintln!("lease: {:?}", renew(client.clone()).await) };
    tokio::join!(watching, renewing);
    Ok(())
}
