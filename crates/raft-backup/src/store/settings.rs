//! The variables `AWS_…`, and the rule that credentials go only to their own endpoint.

use std::net::IpAddr;
use std::time::Duration;

use object_store::ClientConfigKey;
use object_store::aws::{AmazonS3Builder, AmazonS3ConfigKey as Key};

/// The settings with which `object_store` takes credentials, in its order. Without any, it takes
/// the role of the machine.
const SOURCES: [&[Key]; 5] = [
    &[Key::AccessKeyId],
    &[Key::WebIdentityTokenFile, Key::RoleArn],
    &[Key::ContainerCredentialsRelativeUri],
    &[Key::ContainerCredentialsFullUri, Key::ContainerAuthorizationTokenFile],
    &[Key::MetadataEndpoint],
];

/// Checks the settings without a request. Returns the time limit for an answer.
pub(super) fn check(builder: &AmazonS3Builder) -> Result<Duration, String> {
    let value = |key: &Key| builder.get_config_value(key);
    for key in [Key::AccessKeyId, Key::SecretAccessKey, Key::Token, Key::Region] {
        let is_stray = |c: char| c.is_control() || key == Key::Region && !c.is_ascii_graphic();
        if value(&key).is_some_and(|text| text.contains(is_stray)) {
            let name = key.as_ref().to_ascii_uppercase();
            return Err(format!(
                "{name} contains a line break or another stray character; remove it"
            ));
        }
    }
    let source = SOURCES.iter().find(|keys| keys.iter().all(|key| value(key).is_some()));
    // EKS and ECS set their variables by themselves, and mean them for AWS.
    let has_source = match source.map(|keys| keys[0]) {
        None | Some(Key::ContainerCredentialsRelativeUri) => false,
        Some(Key::WebIdentityTokenFile) => value(&Key::StsEndpoint).is_some(),
        Some(key @ Key::ContainerCredentialsFullUri) => value(&key)
            .is_some_and(|url| !url.contains("//169.254.170.") && !url.contains("fd00:ec2:")),
        Some(_) => true,
    };
    for url in [Key::Endpoint, Key::S3Endpoint].iter().filter_map(value) {
        let is_http = |uri: &http::Uri| matches!(uri.scheme_str(), Some("http" | "https"));
        let uri = url.parse().ok().filter(|uri| is_http(uri) && !url.contains('@'));
        let uri = uri
            .ok_or("AWS_ENDPOINT_URL is invalid; use a URL such as https://s3.example.org:9000")?;
        if !has_source && is_s3_of_aws(&uri) != Some(true) {
            let text = "AWS_ENDPOINT_URL is set, but the access keys are not; set \
                        AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY (profiles and credentials \
                        files are not read, and IAM roles work only with AWS)";
            return Err(text.to_owned());
        }
    }
    if std::env::var_os("AWS_CA_BUNDLE").is_some_and(|bundle| !bundle.is_empty()) {
        require_tls(builder)?;
    }
    let time = value(&Key::Client(ClientConfigKey::Timeout)).unwrap_or_default();
    // The variable may be meant for another program, so a value in another format is no error.
    let time = humantime::parse_duration(&time).unwrap_or_default();
    Ok(time.clamp(Duration::from_secs(30), Duration::from_hours(1)))
}

/// Refuses endpoints that would put plaintext on the network. Loopback addresses are fine, because
/// many machines set `AWS_CA_BUNDLE` for all of their programs.
fn require_tls(builder: &AmazonS3Builder) -> Result<(), String> {
    let is_local = |host: &str| {
        let ip = host.trim_matches(['[', ']']).parse::<IpAddr>();
        host == "localhost" || ip.is_ok_and(|ip| ip.is_loopback())
    };
    let urls = [Key::Endpoint, Key::S3Endpoint, Key::StsEndpoint];
    for uri in
        urls.iter().filter_map(|key| builder.get_config_value(key)?.parse::<http::Uri>().ok())
    {
        let host = uri.host().unwrap_or_default();
        if uri.scheme_str() == Some("http") && !is_local(host) {
            return Err(format!(
                "AWS_CA_BUNDLE is set, but the endpoint http://{host} doesn't use TLS; use an \
                 https:// endpoint, or unset AWS_CA_BUNDLE"
            ));
        }
    }
    Ok(())
}

/// Whether AWS itself serves S3 there. Customers own many other names in its domain.
fn is_s3_of_aws(uri: &http::Uri) -> Option<bool> {
    let host = uri.host().filter(|_| uri.scheme_str() == Some("https"))?;
    if host == "s3.amazonaws.com" {
        return Some(true);
    }
    let name = host.strip_suffix(".cn").unwrap_or(host).strip_suffix(".amazonaws.com")?;
    let (name, region) = name.strip_suffix(".vpce").unwrap_or(name).rsplit_once('.')?;
    let service = name.strip_suffix(".dualstack").unwrap_or(name).rsplit('.').next()?;
    Some(matches!(service, "s3" | "s3-fips") && region.ends_with(|c: char| c.is_ascii_digit()))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn checked(settings: &[(Key, &str)]) -> Result<Duration, String> {
        let set = |all: AmazonS3Builder, (key, value): &(Key, &str)| all.with_config(*key, *value);
        check(&settings.iter().fold(AmazonS3Builder::new(), set))
    }

    #[test]
    fn half_a_source_of_credentials_does_not_open_a_foreign_endpoint_to_the_role_of_the_machine() {
        let web = [SOURCES[1], &[Key::StsEndpoint]].concat();
        for source in [SOURCES[0], &web, SOURCES[3], SOURCES[4]] {
            let mut settings = vec![(Key::Endpoint, "https://s3.example.org")];
            for key in source {
                assert!(
                    checked(&settings).unwrap_err().contains("the access keys are not"),
                    "{source:?}"
                );
                settings.push((*key, "x"));
            }
            assert!(checked(&settings).is_ok(), "{source:?}");
        }
    }

    #[test]
    fn the_role_of_a_container_of_aws_does_not_go_to_a_foreign_endpoint() {
        for source in [
            (Key::ContainerCredentialsRelativeUri, "/v2/credentials"),
            (Key::ContainerCredentialsFullUri, "http://169.254.170.23/v1/credentials"),
            (Key::ContainerCredentialsFullUri, "http://[fd00:ec2::23]/v1/credentials"),
        ] {
            let token = (Key::ContainerAuthorizationTokenFile, "x");
            assert!(checked(&[source, token]).is_ok());
            assert!(checked(&[source, token, (Key::Endpoint, "https://s3.example.org")]).is_err());
        }
    }

    #[test]
    fn the_role_of_the_machine_goes_only_to_the_s3_of_aws() {
        for (url, is_allowed) in [
            ("https://s3-fips.dualstack.us-east-1.amazonaws.com", true),
            ("https://bucket.vpce-1a2b.s3.us-east-1.vpce.amazonaws.com", true),
            ("https://s3.cn-north-1.amazonaws.com.cn", true),
            ("https://s3.amazonaws.com", true),
            ("http://s3.amazonaws.com", false),
            ("http://s3.us-east-1.amazonaws.com", false),
            ("https://s3.us-east-1.amazonaws.com.example.org", false),
            ("https://s3.execute-api.us-east-1.amazonaws.com", false),
            ("https://s3.elb.amazonaws.com", false),
        ] {
            assert_eq!(checked(&[(Key::S3Endpoint, url)]).is_ok(), is_allowed, "{url}");
        }
    }

    #[test]
    fn a_line_break_is_refused_by_the_name_of_its_variable() {
        for (key, name) in [(Key::AccessKeyId, "AWS_ACCESS_KEY_ID "), (Key::Region, "AWS_REGION ")]
        {
            assert!(checked(&[(key, "x\n")]).unwrap_err().starts_with(name));
        }
        let key = (Key::AccessKeyId, "a b");
        assert!(checked(&[key, (Key::Region, "eu-1")]).is_ok());
        for other in
            [(Key::Region, "eu 1"), (Key::Endpoint, "ftp://h"), (Key::Endpoint, "http://k@h")]
        {
            assert!(checked(&[key, other]).is_err(), "{other:?}");
        }
    }

    #[test]
    fn with_a_bundle_no_plaintext_leaves_the_machine() {
        for (url, is_allowed) in [
            ("https://s3.example.org", true),
            ("http://localhost:9000", true),
            ("http://[::1]:9000", true),
            ("http://s3.example.org", false),
        ] {
            for key in [Key::Endpoint, Key::S3Endpoint, Key::StsEndpoint] {
                let builder = AmazonS3Builder::new().with_config(key, url);
                assert_eq!(require_tls(&builder).is_ok(), is_allowed, "{key:?} {url}");
            }
        }
    }

    #[test]
    fn the_time_for_an_answer_can_be_raised() {
        let seconds =
            |text| checked(&[(Key::Client(ClientConfigKey::Timeout), text)]).unwrap().as_secs();
        assert_eq!(["2m", "7"].map(seconds), [120, 30]);
    }
}
