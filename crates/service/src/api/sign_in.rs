//! Signing in through the identity provider. Nobody has a key yet.

use actix_web::http::Method;
use actix_web::{HttpRequest, web};
use headwater_api::Api;
use headwater_protocol::sign_in::{PATH, SignInOffer, SignInRequest, SignedIn};

use crate::access::peer;
use crate::audit::Exemption;
use crate::endpoint::{Answer, Content, Endpoint};
use crate::{app_data, body};

#[rustfmt::skip]
pub(crate) fn endpoints() -> Vec<Endpoint> {
    let request = Content::Json(std::any::type_name::<SignInRequest>());
    vec![
        Endpoint::keyless_json(Method::GET, PATH, "login offer", "Says whether and where people can sign in.", (Content::Nothing, Some(Exemption::Public)), offer),
        // The sign-in writes its own entry, once the provider has said who the caller is.
        Endpoint::keyless_json(Method::POST, PATH, "login", "Redeems the code of a sign-in for an API key that expires.", (request, None), sign_in),
    ]
}

async fn offer(http: HttpRequest, _: web::Payload) -> Answer<SignInOffer> {
    Ok(app_data::<Api>(&http)?.access.sign_in_offer().await?)
}

async fn sign_in(http: HttpRequest, payload: web::Payload) -> Answer<SignedIn> {
    let api = app_data::<Api>(&http)?;
    // A code works only once, so it is left for another daemon if this one could not create the key.
    api.cluster.ready()?;

    let request = body::keyless_json(&http, payload).await?;
    Ok(api.access.sign_in(request, peer(&http)).await?)
}
