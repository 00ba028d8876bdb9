//! The addresses of nodes that a client is told. They depend on the listener through which it came.

use std::sync::Arc;

use kafka_protocol::protocol::StrBytes;
use plimsoll_proto::ids::SpuId;
use plimsoll_proto::image::MetadataImage;
use plimsoll_proto::v1::SpuInfo;

use crate::metadata::host_and_port;

/// Picks one address of each node. The default picks `kafka_advertise`.
#[derive(Clone, Debug, Default)]
pub(crate) struct Advertised {
    listener: Option<Arc<str>>,
}

impl Advertised {
    /// Picks the addresses of the listeners with this name.
    pub(crate) fn by(listener: &str) -> Self {
        Self { listener: Some(listener.into()) }
    }

    /// Host and port at which the clients reach a node. `None` if it has no such listener.
    pub(crate) fn endpoint(&self, spu: &SpuInfo) -> Option<(StrBytes, i32)> {
        let address = match &self.listener {
            Some(name) => spu.kafka_listeners.get(&**name)?,
            None => &spu.kafka_address,
        };
        host_and_port(address).map(|(host, port)| (host, port.into()))
    }
}

/// True if the node has every listener of `me`, so that each client of `me` can be sent there.
pub(crate) fn is_reached_like(image: &MetadataImage, spu: &SpuInfo, me: SpuId) -> bool {
    image.spus.get(&me).is_some_and(|me| {
        (me.kafka_address.is_empty() || !spu.kafka_address.is_empty())
            && me.kafka_listeners.keys().all(|name| spu.kafka_listeners.contains_key(name))
    })
}

/// All addresses of a node, as in Kafka's `advertised.listeners`. `protocol` is the name for `kafka_advertise`.
pub(crate) fn all(spu: &SpuInfo, protocol: &str) -> String {
    let main = (!spu.kafka_address.is_empty()).then(|| format!("{protocol}://{}", spu.kafka_address));
    let named =
        spu.kafka_listeners.iter().map(|(name, address)| format!("{}://{address}", name.to_uppercase()));
    main.into_iter().chain(named).collect::<Vec<_>>().join(",")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_client_is_sent_only_to_a_node_with_its_listener() {
        let node = |main: &str, names: &[&str]| SpuInfo {
            kafka_address: main.to_owned(),
            kafka_listeners: names.iter().map(|name| ((*name).to_owned(), "b:2".to_owned())).collect(),
            ..SpuInfo::default()
        };
        let me = node("a:1", &["outside"]);
        assert_eq!(all(&me, "SSL"), "SSL://a:1,OUTSIDE://b:2");
        let image = MetadataImage { spus: [(SpuId(1), me)].into(), ..MetadataImage::empty() };
        let others = [node("c:1", &["outside", "more"]), node("c:1", &["more"]), node("", &["outside"])];
        assert_eq!(others.map(|other| is_reached_like(&image, &other, SpuId(1))), [true, false, false]);
    }
}
