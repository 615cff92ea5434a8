//! Rejects server-side encryption variables that `object_store` would ignore. If they were ignored, objects would be
//! uploaded without the configured encryption key.

use chronik_io::store::Cloud;

use super::Options;

const KIND: &str = "aws_server_side_encryption";
const KMS: &[&str] = &["aws:kms", "aws:kms:dsse"];
/// Each variable, and the kinds of encryption that use it.
const VARIABLES: [(&str, &[&str]); 3] = [
    ("aws_sse_kms_key_id", KMS),
    (
        "aws_sse_bucket_key_enabled",
        &["aws:kms", "aws:kms:dsse", "AES256"],
    ),
    ("aws_sse_customer_key_base64", &["sse-c"]),
];
/// The length of a 32-byte key in Base64.
const CUSTOMER_KEY_CHARS: usize = 44;

pub(super) fn check(cloud: Cloud, options: &Options) -> Result<(), String> {
    let kind = options.get(KIND).map(String::as_str);
    for name in options.0.keys().filter(|name| name.starts_with("aws_sse_")) {
        let remedy = match VARIABLES.iter().find(|(known, _)| known == name) {
            _ if cloud != Cloud::S3 => {
                "it is only for s3://; set the key on the bucket, and unset the variable".to_owned()
            }
            Some((_, kinds)) if kind.is_some_and(|kind| kinds.contains(&kind)) => continue,
            Some((_, kinds)) => format!("set AWS_SERVER_SIDE_ENCRYPTION={}", kinds[0]),
            None => {
                "the variables are AWS_SSE_KMS_KEY_ID and AWS_SSE_CUSTOMER_KEY_BASE64".to_owned()
            }
        };
        return Err(format!(
            "{} would be ignored: {remedy}",
            name.to_ascii_uppercase()
        ));
    }
    let key = options.get("aws_sse_customer_key_base64");
    match kind.filter(|_| cloud == Cloud::S3) {
        Some("sse-c") if key.is_none_or(|key| key.len() != CUSTOMER_KEY_CHARS) => {
            Err("AWS_SSE_CUSTOMER_KEY_BASE64 must be 32 bytes in Base64, as from `openssl rand -base64 32`".to_owned())
        }
        None | Some("AES256" | "aws:kms" | "aws:kms:dsse" | "sse-c") => Ok(()),
        Some(_) => Err("AWS_SERVER_SIDE_ENCRYPTION must be AES256, aws:kms, aws:kms:dsse or sse-c".to_owned()),
    }
}
