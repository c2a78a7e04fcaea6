//! Tests the certificates of a daemon: whether they fit its key, and for how long they are valid.

use std::path::Path;

use headwater_config::Settings;
use headwater_host::real::{TlsAcceptor, read_pem};
use headwater_model::limits::CERTIFICATE_WARNING_DAYS;
use headwater_protocol::diagnosis::Diagnosis;
use yasna::tags::TAG_UTCTIME;
use yasna::{ASN1Result, BERReader};

const DAY_S: i64 = 86_400;

/// Tests the files that the settings name; `now_s` is in seconds since 1970.
pub fn diagnose(subject: &str, settings: &Settings, now_s: i64) -> Vec<Diagnosis> {
    let diagnosis = |text: &str| Diagnosis::new("certificate", subject, text);
    let Some(tls) = &settings.tls else {
        return vec![if settings.listen.ip().is_loopback() {
            diagnosis("none is needed, since only this machine reaches the daemon")
        } else {
            diagnosis("keys and data cross the network unencrypted").warning("set net.tls.certFile and net.tls.keyFile")
        }];
    };
    if let Err(error) = TlsAcceptor::open(&tls.cert, &tls.key) {
        return vec![diagnosis(&error.to_string()).failed("correct net.tls.certFile and net.tls.keyFile")];
    }

    let diagnose_file = |file: &Path, validity: Option<(i64, i64)>| {
        let diagnosis = |text: &str| diagnosis(&format!("{} {text}", file.display()));
        match validity {
            None => diagnosis("has no readable certificate").failed("use a file with PEM certificates"),
            Some((from, _)) if now_s < from => diagnosis("is not valid yet").failed("check the clock of this machine"),
            Some((_, to)) if to < now_s => diagnosis("has expired").failed("renew the certificate"),
            Some((_, to)) => match (to - now_s) / DAY_S {
                days if days < CERTIFICATE_WARNING_DAYS => {
                    diagnosis(&format!("expires within {} days", days + 1)).warning("renew the certificate")
                }
                days => diagnosis(&format!("is valid for {days} more days")),
            },
        }
    };

    // A chain needs all its certificates. A list of authorities may keep an old one beside its successor.
    let mut diagnoses = vec![diagnose_file(
        &tls.cert,
        validities(&tls.cert).min_by_key(|(_, to)| *to),
    )];
    diagnoses.extend(
        tls.ca
            .as_ref()
            .map(|ca| diagnose_file(ca, validities(ca).max_by_key(|(_, to)| *to))),
    );
    diagnoses
}

fn validities(file: &Path) -> impl Iterator<Item = (i64, i64)> {
    let blocks = pem::parse_many(read_pem(file).unwrap_or_default()).unwrap_or_default();
    let certificates = blocks.into_iter().filter(|block| block.tag() == "CERTIFICATE");
    certificates.filter_map(|block| validity(block.contents()))
}

/// The first and the last second in which a certificate is valid. They are found as the only signed field that is a pair of
/// times (RFC 5280, 4.1).
fn validity(certificate: &[u8]) -> Option<(i64, i64)> {
    let fields = |der: &[u8]| yasna::parse_der(der, |reader| reader.collect_sequence_of(|field| field.read_der())).ok();
    let times = |der: &[u8]| {
        yasna::parse_der(der, |reader| {
            reader.read_sequence(|pair| Ok((time(pair.next())?, time(pair.next())?)))
        })
    };

    let parts = fields(certificate)?;
    let signed_fields = fields(parts.first()?)?;
    signed_fields.iter().find_map(|field| times(field).ok())
}

fn time(reader: BERReader<'_, '_>) -> ASN1Result<i64> {
    Ok(if reader.lookahead_tag()? == TAG_UTCTIME {
        reader.read_utctime()?.datetime().unix_timestamp()
    } else {
        reader.read_generalized_time()?.datetime().unix_timestamp()
    })
}
