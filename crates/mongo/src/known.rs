//! The known options of connection strings, and their valid values.

/// How to treat an option.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    /// Any text that is not empty.
    Text,
    /// `true` or `false`.
    Flag,
    /// A whole number within these bounds, both included.
    Number(i64, i64),
    /// One of these values, in any case.
    OneOf(&'static [&'static str]),
    /// Names of compressors.
    Compressors,
    /// Interpreted by [`crate::reading`]; the driver does not get it.
    Reading,
    /// Left out for this reason, unless it is `false` and so has no effect.
    Unused(&'static str),
}

const MILLISECONDS: Kind = Kind::Number(0, i64::MAX);
/// The driver uses 32-bit counts.
const COUNT: Kind = Kind::Number(0, u32::MAX as i64);
const AT_LEAST_ONE: Kind = Kind::Number(1, u32::MAX as i64);
const OWN_LIMITS: Kind = Kind::Unused("Headwater sets its own timeouts");
const AS_THEY_ARE: Kind = Kind::Unused("documents are copied as they are");
const NO_REVOCATION: Kind = Kind::Unused("certificates are not checked for revocation");
const OTHER_DRIVERS: Kind = Kind::Unused("only other drivers have this option");

/// The names as in MongoDB's documentation. Case is ignored.
const KNOWN: [(&str, Kind); 53] = [
    ("appName", Kind::Text),
    ("authMechanism", Kind::Text),
    ("authMechanismProperties", Kind::Text),
    ("authSource", Kind::Text),
    ("compressors", Kind::Compressors),
    ("connectTimeoutMS", MILLISECONDS),
    ("directConnection", Kind::Flag),
    ("enableOverloadRetargeting", Kind::Flag),
    // The driver rejects shorter intervals.
    ("heartbeatFrequencyMS", Kind::Number(500, i64::MAX)),
    ("journal", Kind::Flag),
    ("loadBalanced", Kind::Flag),
    ("localThresholdMS", MILLISECONDS),
    ("maxAdaptiveRetries", COUNT),
    ("maxConnecting", AT_LEAST_ONE),
    ("maxIdleTimeMS", MILLISECONDS),
    // For other drivers 0 means "no limit"; this one rejects it.
    ("maxPoolSize", AT_LEAST_ONE),
    ("maxStalenessSeconds", Kind::Reading),
    ("minPoolSize", COUNT),
    ("proxyHost", Kind::Text),
    ("proxyPassword", Kind::Text),
    ("proxyPort", Kind::Number(1, u16::MAX as i64)),
    ("proxyUsername", Kind::Text),
    ("readConcernLevel", Kind::Text),
    ("readPreference", Kind::Reading),
    ("readPreferenceTags", Kind::Reading),
    ("replicaSet", Kind::Text),
    ("retryReads", Kind::Flag),
    ("retryWrites", Kind::Flag),
    ("serverMonitoringMode", Kind::OneOf(&["auto", "poll", "stream"])),
    ("serverSelectionTimeoutMS", MILLISECONDS),
    ("serverSelectionTryOnce", OTHER_DRIVERS),
    ("socketTimeoutMS", OWN_LIMITS),
    ("srvMaxHosts", COUNT),
    ("srvServiceName", Kind::Text),
    ("timeoutMS", OWN_LIMITS),
    ("tls", Kind::Flag),
    ("tlsAllowInvalidCertificates", Kind::Flag),
    (
        "tlsAllowInvalidHostnames",
        Kind::Unused(
            "the name in the server's certificate is always checked, unless tlsAllowInvalidCertificates=true turns off every check",
        ),
    ),
    ("tlsCAFile", Kind::Text),
    ("tlsCertificateKeyFile", Kind::Text),
    ("tlsCertificateKeyFilePassword", Kind::Text),
    ("tlsDisableCertificateRevocationCheck", NO_REVOCATION),
    ("tlsDisableOCSPEndpointCheck", NO_REVOCATION),
    ("tlsInsecure", Kind::Flag),
    ("useNewUrlParser", OTHER_DRIVERS),
    ("useUnifiedTopology", OTHER_DRIVERS),
    ("uuidRepresentation", AS_THEY_ARE),
    ("w", Kind::Text),
    ("waitQueueTimeoutMS", OWN_LIMITS),
    ("wTimeoutMS", MILLISECONDS),
    ("zlibCompressionLevel", Kind::Number(-1, 9)),
    (
        "gssapiServiceName",
        Kind::Unused("Kerberos authentication is not supported"),
    ),
    ("tlsCRLFile", NO_REVOCATION),
];

/// Former names of options, in lower case, which older tools still write.
const FORMER: [(&str, &str); 7] = [
    ("j", "journal"),
    ("ssl", "tls"),
    ("sslcertificateauthorityfile", "tlscafile"),
    ("sslclientcertificatekeyfile", "tlscertificatekeyfile"),
    ("sslclientcertificatekeypassword", "tlscertificatekeyfilepassword"),
    ("sslinsecure", "tlsinsecure"),
    ("wtimeout", "wtimeoutms"),
];

/// The present name of an option, in lower case.
pub fn current_name(name: &str) -> String {
    let name = name.to_lowercase();
    let former = FORMER.iter().find(|(former, _)| *former == name);
    former.map_or(name, |(_, current_name)| (*current_name).to_owned())
}

/// The documented spelling and the valid values of an option; `name` must come from [`current_name`].
pub fn find(name: &str) -> Option<(&'static str, Kind)> {
    KNOWN.into_iter().find(|(known, _)| known.eq_ignore_ascii_case(name))
}

impl Kind {
    /// The value as the driver expects it. An error says what it must be.
    pub fn read(self, value: &str) -> Result<String, String> {
        match self {
            Kind::Flag => match value.to_lowercase().as_str() {
                flag @ ("true" | "false") => Ok(flag.to_owned()),
                _ => Err("it must be true or false".to_owned()),
            },
            Kind::Number(min, max) => match value.parse::<i64>() {
                Ok(number) if (min..=max).contains(&number) => Ok(number.to_string()),
                _ if max == i64::MAX => Err(format!("it must be an integer of at least {min}")),
                _ => Err(format!("it must be an integer from {min} to {max}")),
            },
            Kind::OneOf(valid) => match valid.iter().find(|choice| choice.eq_ignore_ascii_case(value)) {
                Some(choice) => Ok((*choice).to_owned()),
                None => Err(format!("it must be one of {}", valid.join(", "))),
            },
            _ if value.is_empty() => Err("its value is missing".to_owned()),
            _ => Ok(value.to_owned()),
        }
    }
}
