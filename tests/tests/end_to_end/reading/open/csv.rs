//! The CSV of `headwater query`, against that of the genuine mongoexport.

use headwater_tests::opened::output_of;
use rand::rngs::SmallRng;
use rand::{RngExt, SeedableRng};

use super::*;

/// The types and extremes that `values.txt` lacks.
const VALUES: &str = r#"-0.0, 1e5, 1e6, 1e21, 1e-4, 1e-5, 5e-324, Infinity, -Infinity, -9223372036854775808,
    Decimal128('NaN'), Decimal128('-Infinity'), Decimal128('-0'), Decimal128('1E+400'), Decimal128('1E-7'), Decimal128('0.00001'),
    '\\.', 'a,"b"\r\n', '\u00a0<&>\u2028\0\b\t😀', Date(0), Date(32535215998999), Date(32535215999000), Date(-62167219200001),
    MinKey, MaxKey, undefined, /a"</im, HexData(0, ''), HexData(128, '0aff'), UUID('00112233445566778899aabbccddeeff'),
    Timestamp(4294967295, 4294967295), {$code: 'a"\n'}, {$code: 'a', $scope: {a: 1.0}}, DBRef('c', 1), {'<': 1, '0': 2},
    {$dbPointer: {$ref: 'd.c', $id: {$oid: '000000000000000000000001'}}}"#;

#[tokio::test(flavor = "multi_thread")]
async fn csv_equals_that_of_mongoexport_for_every_type() -> Result<()> {
    let env = TestEnvironment::new().await?;
    let (source, headwater) = backed_up_on(&env, &default_release()).await?;
    let mut values = written(&format!("all: [{VALUES}, {}]", lines("values.txt")?.join(",")))?
        .get_array("all")?
        .clone();
    let mut rng = SmallRng::seed_from_u64(1);
    let numbers = (0..640).map(|round| rng.random_range(i64::MIN..=i64::MAX) >> (round % 64));
    for number in numbers.chain([i64::MIN, i64::MAX]) {
        values.extend([f64::from_bits(number as u64), number as f64 / 1000.0].map(Bson::from));
        values.extend([number.into(), bson::DateTime::from_millis(number).into()]);
    }
    let documents = values
        .iter()
        .zip(0..)
        .map(|(value, id)| doc! { "_id": id, "v": value, "list": [{ "v": value }] });
    let mut server = Wire::connect(&source.member(0).address()).await?;
    server
        .command(
            "shop",
            &doc! { "insert": "types", "documents": Vec::from_iter(documents) },
        )
        .await?;
    until_stored(&headwater, source.mark("filled").await?).await?;

    let fields = "--fields=_id,v,v.0,v.1.0,v.v.x,list,list.0.v,list.1,list.v,absent";
    let mongoexport = std::process::Command::new(xtask::tools::program("mongoexport")?);
    let wanted = output_of(
        mongoexport,
        &[
            "--uri",
            &source.uri(),
            "-d",
            "shop",
            "-c",
            "types",
            "--type=csv",
            fields,
        ],
    )
    .await?;
    let found = text(&headwater, &format!("query shop.types --output csv {fields}")).await?;
    assert!(wanted.lines().count() > values.len());
    let wrong: Vec<_> = wanted
        .lines()
        .zip(found.lines())
        .filter(|(wanted, found)| wanted != found)
        .take(10)
        .collect();
    assert!(wanted == found, "{wrong:#?}");
    Ok(())
}
