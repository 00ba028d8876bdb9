//! The login of a client, which goes with each request.

use std::fmt;
use std::net::SocketAddr;

use base64::prelude::{BASE64_STANDARD, Engine as _};
use plimsoll_host::config::Secret;
use plimsoll_proto::access::FORWARDED_FOR;
use tonic::metadata::{Ascii, MetadataValue};
use tonic::service::Interceptor;
use tonic::service::interceptor::InterceptedService;
use tonic::{Request, Status};

use crate::Token;

/// A channel on which the client logs in.
pub(crate) type Channel = InterceptedService<tonic::transport::Channel, Login>;

/// Adds a password or a token to each request, if there is one. `Debug` never shows them.
#[derive(Clone, Default)]
pub(crate) struct Login {
    authorization: Option<MetadataValue<Ascii>>,
    token: Option<Token>,
    forwarded_for: Option<MetadataValue<Ascii>>,
}

impl Login {
    /// Basic authentication (RFC 7617).
    pub(crate) fn new(name: &str, password: &Secret) -> Self {
        let value = format!("Basic {}", BASE64_STANDARD.encode(format!("{name}:{}", password.expose())));
        // Base64 has only letters that a header may have.
        let mut authorization: Option<MetadataValue<Ascii>> = value.parse().ok();
        authorization.iter_mut().for_each(|value| value.set_sensitive(true));
        Self { authorization, ..Self::default() }
    }

    pub(crate) fn by_token(token: Token) -> Self {
        Self { token: Some(token), ..Self::default() }
    }

    pub(crate) fn forwarded_for(self, browser: Option<SocketAddr>) -> Self {
        Self { forwarded_for: browser.and_then(|address| address.to_string().parse().ok()), ..self }
    }

    /// The value of the header.
    pub(crate) fn authorization(&self) -> Option<MetadataValue<Ascii>> {
        self.token.as_ref().map(Token::header).or_else(|| self.authorization.clone())
    }
}

impl fmt::Debug for Login {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(if self.authorization().is_some() { "Login(..)" } else { "Login(none)" })
    }
}

impl Interceptor for Login {
    fn call(&mut self, mut request: Request<()>) -> Result<Request<()>, Status> {
        if let Some(authorization) = self.authorization() {
            request.metadata_mut().insert("authorization", authorization);
        }
        if let Some(browser) = &self.forwarded_for {
            request.metadata_mut().insert(FORWARDED_FOR, browser.clone());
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
