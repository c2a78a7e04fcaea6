//! Servers that speak MongoDB's protocol and have no oplog, so that they cannot be backed up. Pure.

use mongodb::bson::Document;

/// What a user can do about such a source.
pub const FIX: &str = "use the backups of that product; Headwater needs a replica set of MongoDB";

const DOCUMENTDB: &str = "Amazon DocumentDB";
const COSMOS: &str = "Azure Cosmos DB";
const DOMAINS: [(&str, &str); 7] = [
    (".docdb.amazonaws.com", DOCUMENTDB),
    (".docdb.amazonaws.com.cn", DOCUMENTDB),
    (".docdb-elastic.amazonaws.com", DOCUMENTDB),
    (".cosmos.azure.com", COSMOS),
    (".cosmos.azure.cn", COSMOS),
    (".cosmos.azure.us", COSMOS),
    (".documents.azure.com", COSMOS),
];

fn rejection(product: &str) -> String {
    format!("the source is {product}, which is not supported: it has no oplog")
}

/// Why a source with these addresses cannot be backed up.
pub fn by_hosts<'a>(hosts: impl IntoIterator<Item = &'a String>) -> Option<String> {
    hosts.into_iter().find_map(|host| {
        let name = host.split(':').next()?.trim_end_matches('.').to_lowercase();
        let (_, product) = DOMAINS.iter().find(|(domain, _)| name.ends_with(domain))?;
        Some(rejection(product))
    })
}

/// Why a source with this answer to `buildInfo` cannot be backed up.
pub fn by_build(build: &Document) -> Option<String> {
    if build.keys().any(|field| field.starts_with("ferretdb")) {
        return Some(rejection("FerretDB"));
    }
    // Cosmos DB names the type of each answer.
    build.contains_key("_t").then(|| rejection(COSMOS))
}

/// Whether an agent's reason for not reading a source is one of these rejections. Commands get only the text, so it is matched.
pub fn is_rejection(reason: &str) -> bool {
    let product = reason.split_once("the source is ");
    product.is_some_and(|(_, rest)| rest.contains(", which is not supported: "))
}

#[cfg(test)]
mod tests {
    use mongodb::bson::doc;

    use super::*;

    #[test]
    fn an_unsupported_certificate_is_no_unsupported_product() {
        assert!(is_rejection(&format!("source refuses: {}; {FIX}", rejection(COSMOS))));
        assert!(!is_rejection(
            "the client's certificate is X.509 version 1, which is not supported; renew it"
        ));
    }

    #[test]
    fn each_product_is_named_and_mongodb_is_not() {
        for (host, product) in [
            ("shop.cluster-c1.eu-west-1.DocDB.amazonaws.com:27017", Some(DOCUMENTDB)),
            ("shop.mongocluster.cosmos.azure.com", Some(COSMOS)),
            ("ec2-1.compute.amazonaws.com:27017", None),
            ("docdb.amazonaws.com.example.org", None),
        ] {
            assert_eq!(by_hosts([&host.to_owned()]), product.map(rejection), "{host}");
        }
        assert_eq!(
            by_build(&doc! { "ferretdb": { "version": "v2.1.0" } }),
            Some(rejection("FerretDB"))
        );
        assert_eq!(by_build(&doc! { "_t": "BuildInfoResponse" }), Some(rejection(COSMOS)));
        assert_eq!(by_build(&doc! { "version": "8.0.23", "modules": [] }), None);
    }
}
