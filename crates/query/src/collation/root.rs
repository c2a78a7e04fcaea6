//! Collation keys by the Unicode Collation Algorithm, in the root order of ICU 57, which MongoDB uses.
//!
//! Each character has three weights: the *primary* one for its base letter, the *secondary* one for its accent, and the
//! *tertiary* one for its case or variant. Two texts are compared by all their primary weights first, and by the next level
//! only if those are equal. So `role` < `Role` < `rôle` < `roles`. The *strength* is the number of levels that count.
//!
//! The tables cover the common Latin, Greek and Cyrillic letters and the usual punctuation. Any other character has
//! only bounds, because a guess at its weight would give wrong answers.

use std::collections::BTreeMap;
use std::sync::LazyLock;

use unicode_normalization::UnicodeNormalization;
use unicode_normalization::char::{canonical_combining_class, decompose_canonical};

/// The characters with a primary weight of their own, in ascending order.
const BASES: &str = "\t\n\u{b}\u{c}\r _-‐‒–—,;:!¡?¿.·'‘’‚‹›\"“”„«»()[]{}§¶@*/\\&#%‰†‡•`´^°©®+±÷×<=>¬|¦~−¤¢$£¥€\
    0123456789abcdefghiıjklmnŋopqrstuvwxyzþαβγδεζηθικλμνξοπρστυφχψωабвгдђеєжзѕиійјклљмнњопрстћуфхцчџшщъыьэюя";

/// The accents in ascending order of their secondary weight.
const ACCENTS: [char; 20] = [
    '\u{301}', '\u{300}', '\u{306}', '\u{302}', '\u{30c}', '\u{30a}', '\u{308}', '\u{30b}', '\u{303}', '\u{307}',
    '\u{338}', '\u{327}', '\u{328}', '\u{304}', '\u{335}', '\u{309}', '\u{31b}', '\u{323}', '\u{326}', LIGATURE,
];
/// Stands for the secondary weight that distinguishes `ß` from `ss`, which no character has by itself.
const LIGATURE: char = '\u{ffff}';

/// Characters that weigh like a sequence of others, with their tertiary weight.
const EXPANSIONS: [(char, &str, u8); 12] = [
    ('ς', "σ", FINAL),
    ('ø', "o\u{338}", PLAIN),
    ('ł', "l\u{335}", PLAIN),
    ('đ', "d\u{335}", PLAIN),
    ('ħ', "h\u{335}", PLAIN),
    ('ß', "s\u{ffff}s", VARIANT),
    ('æ', "a\u{ffff}e", VARIANT),
    ('œ', "o\u{ffff}e", VARIANT),
    ('ð', "d\u{ffff}", VARIANT),
    ('ґ', "г\u{ffff}", VARIANT),
    ('…', "...", VARIANT),
    ('\u{a0}', " ", VARIANT),
];
/// The tertiary weights. A capital adds `UPPER`, so the final form of a letter comes after the capitals.
const PLAIN: u8 = 1;
const VARIANT: u8 = 2;
const UPPER: u8 = 2;
const FINAL: u8 = 5;

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Options {
    pub strength: i64,
    pub case_level: bool,
    /// `caseFirst`, unless it is off.
    pub upper_first: Option<bool>,
    pub numeric: bool,
}

/// A collation element. An accent has the primary weight 0.
#[derive(Clone, Copy)]
struct Weights {
    primary: u8,
    secondary: u8,
    tertiary: u8,
    is_upper: bool,
}

/// The collation elements of every character that is not decomposed first.
static TABLE: LazyLock<BTreeMap<char, Vec<Weights>>> = LazyLock::new(|| {
    let plain = |primary, secondary| {
        vec![Weights {
            primary,
            secondary,
            tertiary: PLAIN,
            is_upper: false,
        }]
    };

    let mut table = BTreeMap::new();
    table.extend(
        BASES
            .chars()
            .zip(1..)
            .map(|(base, primary)| (base, plain(primary, PLAIN))),
    );
    table.extend(
        ACCENTS
            .into_iter()
            .zip(PLAIN + 1..)
            .map(|(accent, secondary)| (accent, plain(0, secondary))),
    );

    for (character, parts, tertiary) in EXPANSIONS {
        let parts = parts.chars().filter_map(|part| table.get(&part)).flatten();
        table.insert(character, parts.map(|part| Weights { tertiary, ..*part }).collect());
    }
    table.remove(&LIGATURE);

    // Each capital weighs like its small letter. ß, ı and ς are skipped, since their capitals belong to other letters.
    for (lower, mut weights) in table.clone().into_iter().filter(|(lower, _)| !"ßıς".contains(*lower)) {
        weights
            .iter_mut()
            .for_each(|element| element.is_upper = element.primary != 0);
        table
            .entry(lower.to_uppercase().next().unwrap_or(lower))
            .or_insert(weights);
    }

    for ignored in ('\0'..='\u{1f}').chain(['\u{7f}', '\u{ad}', '\u{200b}', '\u{feff}']) {
        table.entry(ignored).or_default();
    }
    table
});

/// The key of a text, or its first character that is not supported.
///
/// The key has one level after the other, divided by zeros: base letters, accents, case, variants, and the text itself. The
/// options say which levels follow the first.
pub fn key(text: &str, options: &Options) -> Result<Vec<u8>, char> {
    let mut key = Vec::with_capacity(text.len() * 3);
    let mut elements: Vec<Weights> = Vec::with_capacity(text.len());

    // A run is one character, or a whole number under `numericOrdering`. A number is written as the weight of `0`, its length
    // and its digits, so that a longer number is greater.
    let is_number = |character: &char| options.numeric && character.is_ascii_digit();
    for run in decomposed(text)?.chunk_by(|previous, next| is_number(previous) && is_number(next)) {
        let character = if is_number(&run[0]) { '0' } else { run[0] };
        let weights = TABLE.get(&character).ok_or(character)?;
        elements.extend(weights);
        key.extend(
            weights
                .iter()
                .map(|element| element.primary)
                .filter(|primary| *primary != 0),
        );
        if is_number(&character) {
            let digits = run.iter().skip_while(|digit| **digit == '0').map(|digit| *digit as u8);
            // ICU splits a number of 255 digits or more.
            key.push(u8::try_from(digits.clone().count() + 1).map_err(|_| run[0])?);
            key.extend(digits);
        }
    }

    let case = |element: &Weights| u8::from(element.is_upper != options.upper_first.unwrap_or(false));
    if options.strength >= 2 {
        key.push(0);
        key.extend(elements.iter().map(|element| element.secondary));
    }
    if options.case_level {
        key.push(0);
        key.extend(
            elements
                .iter()
                .filter(|element| element.primary != 0)
                .map(|element| case(element) + 1),
        );
    }
    if options.strength >= 3 {
        key.push(0);
        // With `caseFirst`, the case outranks every other tertiary difference.
        let case_weight = options.upper_first.map_or(0, |_| FINAL);
        let tertiary =
            |element: &Weights| case(element) * case_weight + u8::from(element.is_upper) * UPPER + element.tertiary;
        key.extend(elements.iter().map(tertiary));
    }
    if options.strength == 5 {
        key.push(0);
        key.extend(text.nfd().collect::<String>().bytes());
    }
    Ok(key)
}

/// A lower and an upper bound for the key of a text, from the primary weights up to its first unsupported character.
pub fn bounds(text: &str, unsupported: char, options: &Options) -> [Vec<u8>; 2] {
    let primary = Options {
        strength: 1,
        case_level: false,
        ..*options
    };
    let weights = |text| key(text, &primary).unwrap_or_default();

    let mut known_prefix = text.split(unsupported).next().unwrap_or_default();
    let suffixes = match unsupported {
        // Letters of scripts that follow Cyrillic: Armenian, Hebrew, Arabic, Devanagari, Thai, Georgian, kana, Han, Hangul.
        '\u{531}'..='\u{556}'
        | '\u{561}'..='\u{586}'
        | '\u{5d0}'..='\u{5ea}'
        | '\u{621}'..='\u{63a}'
        | '\u{641}'..='\u{64a}'
        | '\u{904}'..='\u{939}'
        | '\u{e01}'..='\u{e2e}'
        | '\u{e40}'..='\u{e44}'
        | '\u{10d0}'..='\u{10fa}'
        | '\u{3041}'..='\u{3096}'
        | '\u{30a1}'..='\u{30fa}'
        | '\u{4e00}'..='\u{9fff}'
        | '\u{ac00}'..='\u{d7a3}' => [vec![u8::MAX - 1], vec![u8::MAX]],
        // The emoji that ICU 57 knows are among the symbols.
        '\u{1f300}'..='\u{1f579}' | '\u{1f600}'..='\u{1f64f}' => [weights("~"), weights("¤")],
        _ => {
            // The unsupported character may continue a number or turn и into й, which changes the weights before it.
            known_prefix = known_prefix.trim_end_matches(|last: char| {
                last.is_ascii_digit() || canonical_combining_class(last) != 0 || "иИѝЍӣӢӥӤ".contains(last)
            });
            [Vec::new(), vec![u8::MAX]]
        }
    };

    match key(known_prefix, &primary) {
        Ok(prefix) => suffixes.map(|suffix| [&prefix[..], &suffix].concat()),
        Err(_) => unbounded(),
    }
}

/// The bounds of every key.
pub fn unbounded() -> [Vec<u8>; 2] {
    [Vec::new(), vec![u8::MAX]]
}

/// Separates the accents from their letters.
fn decomposed(text: &str) -> Result<Vec<char>, char> {
    let mut parts = Vec::with_capacity(text.len());
    for character in text.chars() {
        if character.is_ascii() || TABLE.contains_key(&character) {
            if !can_follow(&parts, character) {
                return Err(character);
            }
            parts.push(character);
            continue;
        }

        let mut is_supported = true;
        decompose_canonical(character, |part| {
            is_supported &= TABLE.contains_key(&part) && can_follow(&parts, part);
            parts.push(part);
        });
        if !is_supported {
            return Err(character);
        }
    }
    Ok(parts)
}

/// Rejects the pairs that ICU weighs as one character, and accents that are not in their canonical order.
fn can_follow(before: &[char], next: char) -> bool {
    match (before.last(), next) {
        _ if next.is_ascii() => true,
        (Some('l' | 'L'), '·') | (Some('и' | 'И'), '\u{306}' | '\u{31b}'..='\u{338}') => false,
        (Some(last), _) => {
            // Accents must ascend by their combining class. A character of class 0 is no accent.
            let next_class = canonical_combining_class(next);
            next_class == 0 || next_class >= canonical_combining_class(*last)
        }
        (None, _) => true,
    }
}
