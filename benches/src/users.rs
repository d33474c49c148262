//! Enables and disables authentication through etcd's API, in the same way for both systems.

use crate::api::{PREFIX, connect, name, options};
use crate::cluster::Cluster;
use anyhow::{Result, ensure};
use etcd_client::{Client, Permission};

const ROOT: &str = "root";
/// The name of the user who sends the load, and of its role.
const USER: &str = "bench";
const PASSWORD: &str = "password";

/// Enables authentication. Returns the token of a user who may read and write only the benchmark's
/// keys. The benchmark does not use `root`, because its requests would skip the permission checks.
pub(crate) async fn enable(cluster: &Cluster) -> Result<String> {
    let mut client = connect(cluster.has_tls(), cluster.address()).await?;
    client.role_add(USER).await?;
    client.role_grant_permission(USER, Permission::read_write(PREFIX).with_prefix()).await?;
    for user in [ROOT, USER] {
        client.user_add(user, PASSWORD, None).await?;
        client.user_grant_role(user, user).await?;
    }
    client.auth_enable().await?;
    ensure!(
        client.get(name(0), None).await.is_err(),
        "authentication is enabled, but a read without a token succeeded"
    );
    Ok(client.auth_client().authenticate(USER.into(), PASSWORD.into()).await?.token().to_owned())
}

/// Disables authentication again, so that [`Cluster::find_leader`] needs no token.
pub(crate) async fn disable(cluster: &Cluster) -> Result<()> {
    let (url, options) = options(cluster.has_tls(), cluster.address())?;
    Client::connect([url], Some(options.with_user(ROOT, PASSWORD))).await?.auth_disable().await?;
    Ok(())
}
