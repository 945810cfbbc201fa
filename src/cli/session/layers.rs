//! Resolves a namespace or list of layers, optionally with a proposal applied.

use std::sync::Once;

use llm_config_client::{Client, v1};

use crate::args::Consistency;

/// Resolves the request and warns about layers that contribute no values, since a misspelled layer
/// is not an error.
pub(crate) async fn resolve(
    client: &Client,
    request: v1::ResolveRequest,
    change: Option<String>,
) -> anyhow::Result<v1::ResolveResponse> {
    let response = match change {
        // Use a linearizable read, since another process may have just created the proposal.
        Some(change) => {
            let read = Some(Consistency::Linearizable.options());
            let resolve = Some(v1::ResolveRequest { read, ..request });
            client.preview(v1::PreviewRequest { resolve, change }).await?
        }
        None => {
            let (response, warning) = client.resolve_with_warning(request).await?;
            if let Some(warning) = warning {
                // A file sync resolves the same request repeatedly.
                static WARNING: Once = Once::new();
                WARNING.call_once(|| say!("warning: {warning}"));
            }
            response
        }
    };
    for layer in response.namespace.split(',').filter(|layer| *layer != response.namespace) {
        // A higher layer can override all of a layer's values.
        if response.values.iter().all(|value| value.namespace != layer)
            && is_empty(client, layer, &response.environment).await
        {
            say!("warning: layer {layer} contributes no values in {}", response.environment);
        }
    }
    Ok(response)
}

async fn is_empty(client: &Client, layer: &str, environment: &str) -> bool {
    let (namespace, environment) = (layer.to_owned(), environment.to_owned());
    let request = v1::ResolveRequest { namespace, environment, ..Default::default() };
    client.resolve(request).await.is_ok_and(|response| response.values.is_empty())
}
