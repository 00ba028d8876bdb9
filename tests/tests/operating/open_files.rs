//! A server that runs out of open files.

use plimsoll_host::process::Server;
use plimsoll_host::{ChannelOptions, Host};
use rustix::process::{Pid, Resource, Rlimit, getrlimit, prlimit};
use tonic_health::pb::HealthCheckRequest;
use tonic_health::pb::health_client::HealthClient;

use super::damaged_disks::health;
use super::started;

/// Sets the number of files that a running process may open, and returns the number before.
fn allow(pid: u32, files: Option<u64>) -> Option<u64> {
    let pid = Pid::from_raw(i32::try_from(pid).expect("a process id"));
    // The server inherited the upper limit of this process, which only root may raise.
    let limit = Rlimit { current: files, maximum: getrlimit(Resource::Nofile).maximum };
    prlimit(pid, Resource::Nofile, limit).expect("an own process").current
}

#[tokio::test]
async fn health_names_a_node_that_runs_out_of_files_until_it_may_open_more() {
    let (mut cluster, _client) = started(1, 1).await;
    health(&cluster, 0, &["OK"]).await;
    let pid = cluster.spu(1).pid().expect("it runs");
    let open = std::fs::read_dir(format!("/proc/{pid}/fd")).expect("its files").count();
    let open = u64::try_from(open).expect("a small number");
    // A few more, for the connections of the command.
    let before = allow(pid, Some(open + open / 20 + 1));
    health(&cluster, 11, &["OPEN_FILES", "files and connections are open"]).await;
    allow(pid, before);
    health(&cluster, 0, &["OK"]).await;
}

/// A port gets only a share of the files, so it refuses clients while the process has files left.
#[tokio::test]
async fn health_names_a_node_that_refuses_connections_for_lack_of_files() {
    let (mut cluster, _client) = started(1, 1).await;
    let address = cluster.spu_address(1).to_owned();
    cluster.spu(1).kill();
    let command = cluster.spu(1).command().expect("a command");
    let limited = Server::new(
        "limited",
        command.get_program().as_ref(),
        command.get_args(),
        cluster.spu(1).log().to_owned(),
    );
    let mut limited = limited.behind(["sh", "-c", "ulimit -n 512 && exec \"$@\"", "sh"]);
    limited.start().expect("starts");
    cluster.spu_says(1, "may open only 512 files").await.expect("it runs");
    let (host, mut clients) = (Host::real(), Vec::new());
    while clients.len() < 64 {
        let channel = host.network.channel(&address, &ChannelOptions::default()).expect("an address");
        let asked = HealthClient::new(channel.clone()).check(HealthCheckRequest::default()).await;
        if asked.is_err() && !clients.is_empty() {
            break;
        }
        clients.extend(asked.is_ok().then_some(channel));
        limited.check_alive().expect("it runs");
    }
    health(&cluster, 11, &["OPEN_FILES", "refuses connections"]).await;
}

#[tokio::test]
async fn health_names_the_setting_for_which_a_node_turns_clients_away() {
    let (mut cluster, _client) = started(1, 1).await;
    cluster.spu(1).kill();
    let command = cluster.spu(1).command().expect("a command");
    let arguments = command.get_args().chain(["--connections-per-address-max=20".as_ref()]);
    let mut limited =
        Server::new("limited", command.get_program().as_ref(), arguments, cluster.spu(1).log().to_owned());
    limited.start().expect("starts");
    let host = Host::real();
    let mut clients = Vec::new();
    loop {
        let channel =
            host.network.channel(cluster.spu_address(1), &ChannelOptions::default()).expect("an address");
        let asked = HealthClient::new(channel.clone()).check(HealthCheckRequest::default()).await;
        if asked.is_err() && clients.len() > 10 {
            break;
        }
        clients.extend(asked.is_ok().then_some(channel));
        limited.check_alive().expect("it runs");
        assert!(clients.len() <= 20);
    }
    drop(clients);
    health(&cluster, 11, &["OPEN_FILES", "refuses connections beyond connections_per_address_max"]).await;
    health(&cluster, 0, &["OK"]).await;
}
