//! Applies `external-addresses` to the replies that name nodes.

use rivermark_config::AddressView;
use rivermark_router::Redirect;
use rivermark_router::cluster_view::Endpoint;

pub fn translate_endpoint(view: AddressView<'_>, endpoint: &Endpoint) -> Endpoint {
    match view.translate_parts(&endpoint.host, endpoint.port) {
        // The external host need not forward the TLS port.
        Some((host, port)) => {
            Endpoint { host: host.to_owned(), port, plain_port: Some(port), tls_port: None, ..*endpoint }
        }
        None => endpoint.clone(),
    }
}

pub fn translate_redirect(view: AddressView<'_>, mut redirect: Redirect) -> Redirect {
    if let Redirect::Moved(target) = &mut redirect
        && let Some((host, port)) = view.translate_parts(&target.host, target.port)
    {
        target.host = host.to_owned();
        target.port = port;
    }
    redirect
}
