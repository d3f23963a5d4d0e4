//! Describes a JSON error without the invalid value, which may be a password.

/// For example, `invalid type: string "secret", expected u32` becomes
/// `invalid type: string, expected u32`.
pub(crate) fn redacted(error: &serde_json::Error) -> String {
    let text = error.to_string();
    let quotes_value =
        ["invalid type: ", "invalid value: ", "unknown variant "].iter().any(|start| text.starts_with(start));
    // Search from the end, because the value itself may contain ", expected ".
    match text.rfind(", expected ").filter(|_| quotes_value) {
        Some(end) => [text[..end].split(['`', '"']).next().unwrap_or_default().trim_end(), &text[end..]].concat(),
        None => text,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[derive(Debug, serde::Deserialize)]
    enum Level {
        Debug,
    }

    #[test]
    fn an_unknown_variant_is_not_quoted() {
        let error = serde_json::from_str::<Level>(r#""hunter2""#).unwrap_err();

        assert_eq!(redacted(&error), "unknown variant, expected `Debug` at line 1 column 9");
    }
}
