//! Checks if this machine reaches an address, over IPv4 and over IPv6.

use std::net::SocketAddr;
use std::time::Duration;

use plimsoll_host::config::Address;
use plimsoll_host::{Host, Probe, net};

use super::Check;

/// Timeout for resolving a name, and for connecting to a port.
const PROBE_MAX: Duration = Duration::from_secs(3);

/// Answers of the first address of each family. `None` if the name has no such address.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Answers {
    v4: Option<Probe>,
    v6: Option<Probe>,
}

async fn ask(host: &Host, address: &str) -> Answers {
    let known = net::resolve(address, PROBE_MAX).await;
    let probe = async |of_family: fn(&SocketAddr) -> bool| match known.iter().find(|one| of_family(one)) {
        Some(address) => Some(host.network.probe(&address.to_string(), PROBE_MAX).await),
        None => None,
    };
    let (v4, v6) = tokio::join!(probe(SocketAddr::is_ipv4), probe(SocketAddr::is_ipv6));
    Answers { v4, v6 }
}

/// Checks the port of a server.
pub(super) async fn port(host: &Host, name: &str, address: &str) -> Check {
    judge(name, ask(host, address).await)
}

fn judge(name: &str, answers: Answers) -> Check {
    use Probe::{Reached, Refused, Silent};
    match (answers.v4, answers.v6) {
        (Some(Reached), Some(Reached)) => Check::pass(name, "the port is open, over IPv4 and IPv6"),
        (Some(Silent), Some(Reached)) => half_silent(name, "IPv4", "A"),
        (Some(Reached), Some(Silent)) => half_silent(name, "IPv6", "AAAA"),
        // A refusal costs no time, so the other family serves as well as both.
        (Some(Reached), _) | (_, Some(Reached)) => Check::pass(name, "the port is open"),
        (None, None) => Check::fail(
            name,
            "this machine knows no address of that name",
            "correct the name, or add it to DNS or /etc/hosts",
        ),
        (Some(Silent), _) | (_, Some(Silent)) => {
            Check::fail(name, "no answer within 3 s", "check the name, the host, the network and firewalls")
        }
        (Some(Refused), _) | (_, Some(Refused)) => {
            Check::fail(name, "nothing listens there", "start it, or correct its address")
        }
    }
}

fn half_silent(name: &str, family: &str, record: &str) -> Check {
    let found = format!("the port is open, but there is no answer over {family}");
    let remedy = format!(
        "new connections may wait 250 ms: let {family} through the firewall, or remove the {record} record of the name"
    );
    Check::warn(name, found, remedy)
}

/// Checks the address that a storage node tells Kafka clients. `None` if it serves none.
pub(super) async fn kafka(host: &Host, spu: u32, node_address: &str, kafka_address: &str) -> Option<Check> {
    if kafka_address.is_empty() {
        return None;
    }
    let is_local = |text: &str| Address::parse(text).is_ok_and(|address| address.is_loopback());
    let only_there = is_local(kafka_address) && !is_local(node_address);
    Some(judge_kafka(spu, kafka_address, only_there, ask(host, kafka_address).await))
}

/// `only_there` is true if the address works only on the machine of the node, while other nodes use another one.
fn judge_kafka(spu: u32, address: &str, only_there: bool, answers: Answers) -> Check {
    let name = format!("kafka clients of spu {spu}");
    let remedy = "set kafka_advertise of this node to a HOST:PORT that clients resolve and reach";
    let found = if only_there {
        "which is an address of its own machine only".to_owned()
    } else {
        let check = judge(&name, answers);
        match check.remedy {
            None => return Check::pass(name, format!("are sent to {address}, and {}", check.found)),
            Some(_) if check.result == super::Result::Warn => {
                return Check { found: format!("are sent to {address}: {}", check.found), ..check };
            }
            Some(_) => check.found,
        }
    };
    Check::fail(name, format!("are sent to {address}: {found}"), remedy)
}

#[cfg(test)]
mod tests {
    use Probe::{Reached, Refused, Silent};

    use super::super::Result;
    use super::*;

    #[test]
    fn one_silent_family_is_a_warning_and_two_are_a_failure() {
        for (v4, v6, result, found) in [
            (Some(Reached), Some(Reached), Result::Pass, "IPv4 and IPv6"),
            (Some(Reached), None, Result::Pass, "open"),
            (None, Some(Reached), Result::Pass, "open"),
            (Some(Reached), Some(Refused), Result::Pass, "open"),
            (Some(Reached), Some(Silent), Result::Warn, "no answer over IPv6"),
            (Some(Silent), Some(Reached), Result::Warn, "no answer over IPv4"),
            (Some(Refused), None, Result::Fail, "nothing listens"),
            (Some(Refused), Some(Refused), Result::Fail, "nothing listens"),
            (Some(Refused), Some(Silent), Result::Fail, "no answer"),
            (None, None, Result::Fail, "no address"),
        ] {
            let check = judge("x", Answers { v4, v6 });
            assert_eq!(check.result, result, "{check:?}");
            assert!(check.found.contains(found), "{check:?}");
        }
    }

    #[test]
    fn an_address_that_kafka_clients_cannot_use_names_its_setting() {
        let open = Answers { v4: Some(Reached), v6: None };
        let gone = Answers { v4: None, v6: None };
        for (only_there, answers, result) in
            [(false, open, Result::Pass), (true, open, Result::Fail), (false, gone, Result::Fail)]
        {
            let check = judge_kafka(3, "node:9092", only_there, answers);
            assert_eq!(check.result, result, "{check:?}");
            assert!(check.found.contains("node:9092"), "{check:?}");
            assert_eq!(
                check.remedy.is_some_and(|remedy| remedy.contains("kafka_advertise")),
                result == Result::Fail
            );
        }
    }

    #[tokio::test]
    async fn a_port_of_this_machine_is_found_by_name_and_by_number() {
        let host = Host::real();
        let listener = host.network.bind("127.0.0.1:0").await.expect("a free port");
        let port = listener.local_addr().expect("bound").port();
        for name in ["127.0.0.1", "localhost"] {
            assert_eq!(ask(&host, &format!("{name}:{port}")).await.v4, Some(Reached), "{name}");
        }
        drop(listener);
        assert_eq!(ask(&host, &format!("127.0.0.1:{port}")).await.v4, Some(Refused));
        assert_eq!(ask(&host, "no port").await, Answers { v4: None, v6: None });
        assert!(kafka(&host, 1, "127.0.0.1:1", "").await.is_none());
    }
}
