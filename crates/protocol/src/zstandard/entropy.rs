//! Estimates the entropy of bytes: how many bits the best code for single bytes needs for each of them.

/// The bytes that are looked at. So many give 7.9 bits for random bytes, instead of the true 8.
const SAMPLE_BYTES: usize = 2048;

/// The estimate, from 0 if all bytes are equal to 8 if all values are equally frequent.
pub fn bits_per_byte(bytes: &[u8]) -> f64 {
    // An odd step meets every byte of the numbers in an array, whose width is a power of two.
    let step = (bytes.len() / SAMPLE_BYTES) | 1;
    let sample = bytes.iter().step_by(step);
    let sample_len = sample.len() as f64;

    let mut counts = [0_u32; 256];
    for byte in sample {
        counts[usize::from(*byte)] += 1;
    }

    let mut bits = 0.0;
    for count in counts.into_iter().filter(|count| *count > 0) {
        let share = f64::from(count) / sample_len;
        bits -= share * share.log2();
    }
    bits
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn equally_frequent_values_need_the_logarithm_of_their_number() {
        for (values, bits) in [(1, 0.0), (4, 2.0), (256, 8.0)] {
            let bytes: Vec<u8> = (0..1 << 20).map(|n| (n % values) as u8).collect();
            assert!((bits_per_byte(&bytes) - bits).abs() < 0.01, "{values} values");
        }
        assert_eq!(bits_per_byte(&[]), 0.0);
    }
}
