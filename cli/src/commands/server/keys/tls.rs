//! Keys for TLS, the same for every server.

use super::{Key, Kind, key};

pub(in crate::commands::server) const CA: Key = key(
    "tls_ca",
    Kind::File,
    "",
    "File with the CA certificate of the cluster; with the next two, all connections are encrypted",
)
.absent("none: no TLS");

pub(in crate::commands::server) const CERT: Key =
    key("tls_cert", Kind::File, "", "File with the certificate of this server; `plimsoll certs` makes it")
        .absent("none");

pub(in crate::commands::server) const KEY: Key =
    key("tls_key", Kind::File, "", "File with the key of the certificate").absent("none");

pub(in crate::commands::server) const SERVER_NAMES: Key = key(
    "tls_server_names",
    Kind::ServerNames,
    "",
    "Name that marks a certificate of your own authority as that of a server: a DNS name, `*.DOMAIN`, an IP address or a URI; give every server the same list",
)
.flag("tls-server-name")
.absent("none");

pub(in crate::commands::server) const OPTIONAL: Key = key(
    "tls_optional",
    Kind::Switch,
    "",
    "Also takes and makes connections without encryption, while a running cluster changes to TLS",
);

pub(in crate::commands::server) const CRL: Key =
    key("tls_crl", Kind::File, "", "File with revocation lists; the connections of their certificates end")
        .absent("none");
