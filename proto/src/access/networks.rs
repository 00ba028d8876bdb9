//! Addresses and networks, as rules and settings name them.

use std::net::IpAddr;

use ipnet::IpNet;

use crate::invalid::Invalid;

fn parse(text: &str) -> Option<IpNet> {
    match text.parse::<IpAddr>() {
        Ok(address) => Some(address.to_canonical().into()),
        // A network such as ::ffff:10.0.0.0/104 would match nobody.
        Err(_) => {
            text.parse::<IpNet>().ok().filter(|network| network.addr() == network.addr().to_canonical())
        }
    }
}

/// Checks an address or a network.
///
/// # Errors
/// [`Invalid`], also for the name of a machine.
pub fn check_network(text: &str) -> Result<(), Invalid> {
    parse(text)
        .map(drop)
        .ok_or(Invalid::new("a host", "must be an IP address, or a network such as 10.0.0.0/8"))
}

/// True if the text names this address or its network. An IPv4 client of an IPv6 listener has its IPv4 address.
pub fn is_within(address: IpAddr, text: &str) -> bool {
    parse(text).is_some_and(|network| network.contains(&address.to_canonical()))
}
