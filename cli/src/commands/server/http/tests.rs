//! The endpoint takes a port and answers, whatever runs.

use super::*;

#[tokio::test]
async fn a_default_port_that_is_taken_is_replaced_and_a_chosen_one_is_an_error() {
    let host = Host::real();
    let taken = host.network.bind("127.0.0.1:0").await.expect("a free port");
    let address = taken.local_addr().expect("bound").to_string();
    let next = bind(&host, &address, true).await.expect("the next one");
    assert_ne!(next.local_addr().expect("bound").to_string(), address);
    let failure = bind(&host, &address, false).await.expect_err("taken");
    assert_eq!(failure.code, Code::PortInUse as u8);
    assert!(failure.message.contains("--http-listen"), "{}", failure.message);
}

#[tokio::test]
async fn from_its_first_answer_on_the_endpoint_names_each_part_that_is_not_ready() {
    let endpoint = Endpoint::open(&Host::real(), &[Part::Controller, Part::Spu], None, false)
        .await
        .expect("nothing to open");
    let ask = |path| answer(&endpoint.running, path, "");
    let waits = ask("/readyz");
    assert_eq!(
        (waits.status, waits.text.as_str()),
        (503, "not ready\ncontroller: it does not run yet\nstorage node: it does not run yet\n")
    );
    assert_eq!(ask("/livez").status, 200);
    assert_eq!(ask("/").status, 404);
    assert!(ask("/metrics").text.contains("\nprocess_cpu_seconds_total "), "{}", ask("/metrics").text);
}
