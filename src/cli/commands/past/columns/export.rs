//! The cells that mongoexport writes into CSV. They are made from canonical Extended JSON, which has the type and the exact
//! value of everything, and which daemons of every release send.

use base64::prelude::{BASE64_STANDARD, Engine};
use jiff::Timestamp;
use jiff::tz::Offset;

use super::{fields, items, value_at};

/// From the last second of the year 3000 on, mongoexport writes a date as a number.
const FIRST_NUMERIC_DATE: i64 = 32_535_215_999_000;
/// The calendar repeats after 400 years, which have this many milliseconds.
const CALENDAR_CYCLE: i64 = 146_097 * 86_400_000;

/// The cell for a value.
pub fn cell(value: &str) -> String {
    match Scalar::parse(value) {
        Some(scalar) => scalar.cell(),
        None if value == "null" => String::new(),
        None => json(value),
    }
}

/// A value within an array or a document, in the legacy form of Extended JSON.
fn json(value: &str) -> String {
    if let Some(scalar) = Scalar::parse(value) {
        scalar.json()
    } else if value.starts_with('[') {
        format!("[{}]", Vec::from_iter(items(value).map(json)).join(","))
    } else if value.starts_with('{') {
        let fields = fields(value)
            .into_iter()
            .map(|(name, value)| format!("{}:{}", quoted(&name), json(value)));
        format!("{{{}}}", Vec::from_iter(fields).join(","))
    } else {
        value.to_owned()
    }
}

/// A BSON value other than null, a boolean, an array or a document.
enum Scalar<'a> {
    Text(String),
    Int(i32),
    Long(i64),
    Double(f64),
    Decimal(String),
    ObjectId(String),
    Date(i64),
    Timestamp(u32, u32),
    /// With its subtype.
    Binary(Vec<u8>, String),
    /// With its flags.
    Regex(String, String),
    /// With its scope.
    Code(String, Option<&'a str>),
    /// A namespace and an ObjectId.
    Pointer(String, String),
    MinKey,
    MaxKey,
    Undefined,
}

impl<'a> Scalar<'a> {
    fn parse(value: &'a str) -> Option<Self> {
        if !value.starts_with("{\"$") {
            return serde_json::from_str(value).ok().map(Self::Text);
        }

        let fields = fields(value);
        let at = |path| value_at(&fields, path);
        let text = |path| serde_json::from_str::<String>(at(path)?).ok();
        let names: Vec<_> = fields.iter().map(|(name, _)| name.as_str()).collect();

        Some(match names[..] {
            [name @ "$symbol"] => Self::Text(text(name)?),
            [name @ "$numberInt"] => Self::Int(text(name)?.parse().ok()?),
            [name @ "$numberLong"] => Self::Long(text(name)?.parse().ok()?),
            [name @ "$numberDouble"] => Self::Double(text(name)?.parse().ok()?),
            [name @ "$numberDecimal"] => Self::Decimal(text(name)?),
            [name @ "$oid"] => Self::ObjectId(text(name)?),
            ["$date"] => Self::Date(text("$date.$numberLong")?.parse().ok()?),
            ["$timestamp"] => Self::Timestamp(at("$timestamp.t")?.parse().ok()?, at("$timestamp.i")?.parse().ok()?),
            ["$binary"] => Self::Binary(
                BASE64_STANDARD.decode(text("$binary.base64")?).ok()?,
                text("$binary.subType")?,
            ),
            ["$regularExpression"] => {
                Self::Regex(text("$regularExpression.pattern")?, text("$regularExpression.options")?)
            }
            ["$code"] | ["$code", "$scope"] => Self::Code(text("$code")?, at("$scope")),
            ["$dbPointer"] => Self::Pointer(text("$dbPointer.$ref")?, text("$dbPointer.$id.$oid")?),
            ["$minKey"] => Self::MinKey,
            ["$maxKey"] => Self::MaxKey,
            ["$undefined"] => Self::Undefined,
            _ => return None,
        })
    }

    fn cell(self) -> String {
        match self {
            Self::Text(text) | Self::Decimal(text) | Self::Code(text, _) => text,
            Self::Int(number) => number.to_string(),
            Self::Long(number) => number.to_string(),
            Self::Double(number) => double(number),
            Self::ObjectId(id) => format!("ObjectId({id})"),
            Self::Date(time @ FIRST_NUMERIC_DATE..) => format!(r#"{{ "$date": {{ "$numberLong" : "{time}" }}}}"#),
            Self::Date(time) => date(time),
            Self::Timestamp(t, i) => format!(r#"{{ "$timestamp": {{ "t": {t}, "i": {i} }} }}"#),
            Self::Binary(bytes, _) => bytes.iter().map(|byte| format!("{byte:02X}")).collect(),
            Self::Regex(pattern, flags) => format!("/{pattern}/{flags}"),
            Self::Pointer(name, id) => format!(r#"{{ "$ref": "{name}", "$id": ObjectID("{id}") }}"#),
            Self::MinKey => "$MinKey".to_owned(),
            Self::MaxKey => "$MaxKey".to_owned(),
            Self::Undefined => r#"{ "$undefined": true }"#.to_owned(),
        }
    }

    fn json(self) -> String {
        match self {
            Self::Text(text) => quoted(&text),
            Self::Int(number) => number.to_string(),
            Self::Long(number) => format!(r#"{{"$numberLong":"{number}"}}"#),
            Self::Double(number) => match double(number) {
                whole if whole.parse::<i32>().is_ok() => whole + ".0",
                other => other.replace("Inf", "Infinity"),
            },
            Self::Decimal(number) => format!(r#"{{"$numberDecimal":{}}}"#, quoted(&number)),
            Self::ObjectId(id) => format!(r#"{{"$oid":{}}}"#, quoted(&id)),
            Self::Date(time @ FIRST_NUMERIC_DATE..) => format!(r#"{{"$date":{}}}"#, Self::Long(time).json()),
            Self::Date(time) => format!(r#"{{"$date":"{}"}}"#, date(time)),
            Self::Timestamp(t, i) => format!(r#"{{"$timestamp":{{"t":{t},"i":{i}}}}}"#),
            Self::Binary(bytes, subtype) => format!(
                r#"{{"$binary":"{}","$type":{}}}"#,
                BASE64_STANDARD.encode(bytes),
                quoted(&subtype)
            ),
            Self::Regex(pattern, flags) => {
                format!(r#"{{"$regex":{},"$options":{}}}"#, quoted(&pattern), quoted(&flags))
            }
            Self::Code(code, None) => format!(r#"{{"$code":{}}}"#, quoted(&code)),
            Self::Code(code, Some(scope)) => format!(r#"{{"$code":{},"$scope":{}}}"#, quoted(&code), json(scope)),
            Self::Pointer(name, id) => format!(r#"{{"$ref":{},"$id":{}}}"#, quoted(&name), Self::ObjectId(id).json()),
            Self::MinKey => r#"{"$minKey":1}"#.to_owned(),
            Self::MaxKey => r#"{"$maxKey":1}"#.to_owned(),
            Self::Undefined => r#"{"$undefined":true}"#.to_owned(),
        }
    }
}

/// The shortest text that gives the same double, in the notation of Go.
fn double(number: f64) -> String {
    let shortest = format!("{number:e}");
    // Of two equally near texts Go takes the even one, as Rust does only with a precision.
    let fraction = shortest.split_once('.').and_then(|(_, rest)| rest.split('e').next());
    let decimals = fraction.map_or(0, str::len);
    let even = format!("{number:.decimals$e}");
    let scientific = if even.parse() == Ok(number) { even } else { shortest };

    let (digits, exponent) = scientific.split_once('e').unwrap_or_default();
    match exponent.parse::<i32>() {
        Ok(exponent @ (..-4 | 6..)) => format!("{digits}e{exponent:+03}"),
        Ok(exponent) => format!("{:.*}", decimals.saturating_add_signed(-exponent as isize), number),
        _ if number.is_infinite() => format!("{number:+}").replace('i', "I"),
        _ => number.to_string(),
    }
}

/// A date of any year, although the library ends at 9999 years before and after the year 0.
fn date(milliseconds: i64) -> String {
    let within_cycle = Timestamp::from_millisecond(milliseconds.rem_euclid(CALENDAR_CYCLE)).unwrap_or_default();
    let time = Offset::UTC.to_datetime(within_cycle);
    let year = i64::from(time.year()) + 400 * milliseconds.div_euclid(CALENDAR_CYCLE);
    let sign = if year < 0 { "-" } else { "" };
    format!("{sign}{:04}-{}Z", year.abs(), time.strftime("%m-%dT%H:%M:%S%.3f"))
}

/// A JSON string with the escapes of mongoexport.
fn quoted(text: &str) -> String {
    let mut out = String::from('"');
    for character in text.chars() {
        match character {
            '"' | '\\' | '\n' | '\r' => out.extend(character.escape_default()),
            ..' ' | '<' | '>' | '&' | '\u{2028}' | '\u{2029}' => out += &format!("\\u{:04x}", u32::from(character)),
            _ => out.push(character),
        }
    }
    out + "\""
}
