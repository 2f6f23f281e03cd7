//! Finds integers that the parser of JSON would round.
//!
//! An integer beyond 64 bits stays exact only in a field of 128 bits. Every other type gets a
//! float, and an untagged enum cannot even tell that an integer was sent.

/// Shorter integers fit in 64 bits.
const DIGITS_MIN: usize = 19;

/// The same JSON, with `.0` after each integer that has more than 64 bits and that a float does not
/// keep. `None` if it has no such integer.
pub(super) fn as_floats(json: &[u8]) -> Option<Vec<u8>> {
    let mut changed = Vec::new();
    let mut copied = 0;
    let mut is_in_text = false;
    let mut position = 0;
    while let Some(&byte) = json.get(position) {
        let mut length = 1;
        match byte {
            b'"' => is_in_text = !is_in_text,
            b'\\' => length = 2,
            b'-' | b'0'..=b'9' if !is_in_text => {
                let in_number = |byte: &&u8| byte.is_ascii_digit() || b"+-.eE".contains(byte);
                length = json[position..].iter().take_while(in_number).count();
                if length >= DIGITS_MIN && is_rounded(&json[position..position + length]) {
                    changed.extend(&json[copied..position + length]);
                    changed.extend(b".0");
                    copied = position + length;
                }
            }
            _ => {}
        }
        position += length;
    }
    (copied > 0).then(|| [&changed, &json[copied..]].concat())
}

/// JavaScript writes a float below 10^21 as an integer. That one reads back with the same digits.
fn is_rounded(number: &[u8]) -> bool {
    let text = String::from_utf8_lossy(number);
    !text.contains(['.', 'e', 'E'])
        && text.parse::<i64>().is_err()
        && text.parse::<u64>().is_err()
        && text.parse::<f64>().is_ok_and(|float| float.to_string() != text)
}

#[cfg(test)]
mod tests {
    use serde_json::Value;

    use crate::http::arguments::parse_json;

    proptest::proptest! {
        #[test]
        fn an_integer_beside_any_text_is_never_changed(
            text in r#"["\\0-9a-]{0,30}"#,
            bits: i128,
            shift in 0..128_u32,
        ) {
            let integer: i128 = bits >> shift;
            let json = serde_json::to_string(&(&text, integer)).unwrap();
            match parse_json::<(String, Value)>("pair", &json) {
                Ok((read, Value::Number(number))) => {
                    let digits = match number.as_f64() {
                        Some(float) if number.is_f64() => float.to_string(),
                        _ => number.to_string(),
                    };
                    assert_eq!((read, digits), (text, integer.to_string()));
                }
                _ => assert!(integer < i64::MIN.into() || integer > u64::MAX.into()),
            }
        }
    }

    #[test]
    fn a_long_integer_stays_exact_or_is_refused() {
        for integer in ["18446744073709551617", "-9223372036854775809"] {
            let json = format!(r#"["\"",{integer}]"#);
            assert!(parse_json::<Value>("pair", &json).is_err(), "{json}");
            let (_, exact): (String, i128) = parse_json("pair", &json).unwrap();
            assert_eq!(exact.to_string(), integer);
        }
        let harmless = r#"["\"18446744073709551617",100000000000000000000,18446744073709551617e0]"#;
        assert!(parse_json::<Value>("list", harmless).is_ok());
    }
}
