//! Name and password of a client, which go with each request.

use std::fmt;

use base64::prelude::{BASE64_STANDARD, Engine as _};
use plimsoll_host::config::Secret;
use tonic::metadata::{Ascii, MetadataValue};
use tonic::service::Interceptor;
use tonic::service::interceptor::InterceptedService;
use tonic::{Request, Status};

/// A channel on which the client logs in.
pub(crate) type Channel = InterceptedService<tonic::transport::Channel, Login>;

/// Adds name and password to each request, if there are any. `Debug` never shows them.
#[derive(Clone, Default)]
pub(crate) struct Login {
    authorization: Option<MetadataValue<Ascii>>,
}

impl Login {
    /// Basic authentication (RFC 7617).
    pub(crate) fn new(name: &str, password: &Secret) -> Self {
        let value = format!("Basic {}", BASE64_STANDARD.encode(format!("{name}:{}", password.expose())));
        // Base64 has only letters that a header may have.
        let mut authorization: Option<MetadataValue<Ascii>> = value.parse().ok();
        authorization.iter_mut().for_each(|value| value.set_sensitive(true));
        Self { authorization }
    }

    /// The value of the header. Empty without a password.
    pub(crate) fn authorization(&self) -> &[u8] {
        self.authorization.as_ref().map_or(&[], MetadataValue::as_encoded_bytes)
    }
}

impl fmt::Debug for Login {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(if self.authorization.is_some() { "Login(..)" } else { "Login(none)" })
    }
}

impl Interceptor for Login {
    fn call(&mut self, mut request: Request<()>) -> Result<Request<()>, Status> {
        if let Some(authorization) = &self.authorization {
            request.metadata_mut().insert("authorization", authorization.clone());
        }
        Ok(request)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_request_has_name_and_password_and_nobody_prints_them() {
        // The example of RFC 7617.
        let mut login = Login::new("Aladdin", &Secret::new("open sesame"));
        let request = login.call(Request::new(())).expect("it goes on");
        let header = request.metadata().get("authorization").and_then(|value| value.to_str().ok());
        assert_eq!(header, Some("Basic QWxhZGRpbjpvcGVuIHNlc2FtZQ=="));
        for shown in [format!("{login:?}"), format!("{:?}", request.metadata())] {
            assert!(!shown.contains("QWxh"), "{shown}");
        }
        let request = Login::default().call(Request::new(())).expect("it goes on");
        assert!(request.metadata().is_empty());
    }
}
