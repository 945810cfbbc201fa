//! Opens gRPC connections, with TLS and a token if the node requires them.

use anyhow::Context as _;
use tonic::metadata::AsciiMetadataValue;
use tonic::service::Interceptor;
use tonic::service::interceptor::InterceptedService;
use tonic::transport::{Certificate, Channel, ClientTlsConfig, Endpoint};
use tonic::{Request, Status};

use super::TIMEOUT;

pub type Connection = InterceptedService<Channel, Authorization>;

/// The value of the `authorization` header, which both systems read.
#[derive(Debug, Clone, Default)]
pub struct Authorization(pub Option<AsciiMetadataValue>);

impl Interceptor for Authorization {
    fn call(&mut self, mut request: Request<()>) -> Result<Request<()>, Status> {
        if let Some(value) = &self.0 {
            request.metadata_mut().insert("authorization", value.clone());
        }
        Ok(request)
    }
}

/// A node's client address and the credentials for it.
#[derive(Debug, Clone, Default)]
pub struct Remote {
    pub address: String,
    pub ca: Option<Certificate>,
    pub authorization: Authorization,
}

impl Remote {
    pub fn plaintext(address: impl ToString) -> Self {
        Self { address: address.to_string(), ..Self::default() }
    }

    pub async fn channel(&self) -> anyhow::Result<Channel> {
        let address = &self.address;
        let endpoint = match &self.ca {
            Some(ca) => Endpoint::from_shared(format!("https://{address}"))?
                .tls_config(ClientTlsConfig::new().ca_certificate(ca.clone()))?,
            None => Endpoint::from_shared(format!("http://{address}"))?,
        };
        // The frame size matches the Rust SDK.
        let endpoint =
            endpoint.tcp_nodelay(true).max_frame_size(256 << 10).connect_timeout(TIMEOUT);
        endpoint.connect().await.with_context(|| format!("cannot connect to {address}"))
    }

    pub async fn connect(&self) -> anyhow::Result<Connection> {
        Ok(Connection::new(self.channel().await?, self.authorization.clone()))
    }
}
