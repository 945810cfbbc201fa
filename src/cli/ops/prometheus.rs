//! A client for the Prometheus HTTP query API.

use std::collections::BTreeMap;

use anyhow::{Context as _, bail, ensure};
use llm_config_client::Options;
use llm_config_values::json::quoted;
use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
use serde::Deserialize;

use crate::error::Usage;
use crate::output::cell;
use crate::session::http::{Address, Http};

const RESPONSE_BYTES_MAX: usize = 16 << 20;
const SAMPLES_MAX: usize = 50_000;

pub(crate) type Labels = BTreeMap<String, String>;

#[derive(Debug, Clone, PartialEq)]
pub(crate) struct Sample {
    pub(crate) labels: Labels,
    pub(crate) value: f64,
}

impl Sample {
    /// Returns a label's value, or an empty string if it is missing, as in PromQL.
    pub(crate) fn label(&self, name: &str) -> &str {
        self.labels.get(name).map_or("", String::as_str)
    }
}

#[derive(Debug)]
pub(crate) struct Prometheus {
    http: Http,
    address: Address,
    /// The evaluation time for all queries, in seconds since the Unix epoch.
    at: u64,
}

impl Prometheus {
    /// Creates a client for the address passed to `--prometheus`.
    pub(crate) fn new(options: &Options, address: &str, at: u64) -> Result<Self, Usage> {
        let address = Address::parse("--prometheus", address)?;
        let http = Http::new(options.tls.as_ref(), address.encrypted(), options.timeout)?;
        Ok(Self { http, address, at })
    }

    pub(crate) fn address(&self) -> &str {
        self.address.as_str()
    }

    pub(crate) async fn query(&self, expression: &str) -> anyhow::Result<Vec<Sample>> {
        let query = utf8_percent_encode(expression, NON_ALPHANUMERIC);
        let url = format!("{}?time={}&query={query}", self.address.below("/api/v1/query"), self.at);
        let response = self.http.get(&url, RESPONSE_BYTES_MAX).await;
        let (status, body) = response.with_context(|| self.address().to_owned())?;
        read(&body).with_context(|| format!("{}: HTTP {status} for `{expression}`", self.address()))
    }

    /// Evaluates an expression that yields at most one sample. Returns `None` if there is no finite
    /// value.
    pub(crate) async fn number(&self, expression: &str) -> anyhow::Result<Option<f64>> {
        let samples = self.query(expression).await?;
        let count = samples.len();
        ensure!(
            count <= 1,
            "{}: `{expression}` returned {count} samples, expected at most one",
            self.address()
        );
        Ok(samples.first().map(|sample| sample.value).filter(|value| value.is_finite()))
    }
}

/// Selects the nodes of one cluster.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Selector {
    pub(crate) job: String,
    /// The `cluster` label, or an empty string if the nodes don't have one.
    pub(crate) cluster: String,
}

impl Selector {
    /// Selects the specified cluster, or the only cluster if none is specified.
    pub(crate) async fn find(
        prometheus: &Prometheus,
        job: String,
        cluster: Option<String>,
    ) -> anyhow::Result<Self> {
        let expression = format!("count by (cluster) (up{{job={}}})", quoted(&job));
        let samples = prometheus.query(&expression).await?;
        let clusters: Vec<&str> = samples.iter().map(|sample| sample.label("cluster")).collect();
        let (at, list) = (prometheus.address(), clusters.join(", "));
        let cluster = match (cluster, &clusters[..]) {
            (_, []) => {
                bail!("{at} has no targets for job {job:?}; use --job to select a different job")
            }
            (Some(cluster), clusters) if clusters.contains(&cluster.as_str()) => cluster,
            (None, [cluster]) => (*cluster).to_owned(),
            _ => {
                return Err(Usage(format!(
                    "--cluster: specify one of the clusters in {at}: {list}"
                ))
                .into());
            }
        };
        Ok(Self { job, cluster })
    }

    /// Builds a series selector for `metric` on these nodes, with optional extra matchers.
    pub(crate) fn of(&self, metric: &str, extra_matchers: &str) -> String {
        let mut matchers = format!("job={}", quoted(&self.job));
        if !self.cluster.is_empty() {
            matchers.push_str(&format!(", cluster={}", quoted(&self.cluster)));
        }
        if !extra_matchers.is_empty() {
            matchers.push_str(&format!(", {extra_matchers}"));
        }
        format!("{metric}{{{matchers}}}")
    }

    /// Builds a query for firing alerts from these nodes, from the monitoring stack, or without a
    /// job label. `offset` is a PromQL modifier or an empty string.
    pub(crate) fn alerts(&self, offset: &str) -> String {
        let or_none = |value: &str| quoted(&format!("|{}", escape_regex(value)));
        let cluster = match self.cluster.as_str() {
            "" => String::new(),
            cluster => format!(", cluster=~{}", or_none(cluster)),
        };
        // Also match by job, because custom rules may not set the `product` label.
        let of = |matcher: &str| {
            format!(
                "ALERTS{{alertstate=\"firing\", alertname!=\"Watchdog\", {matcher}{cluster}}}{offset}"
            )
        };
        let job = format!("job=~{}", or_none(&self.job));
        format!("{} or {}", of("product=\"llm-config-manager\""), of(&job))
    }
}

/// Escapes a string for use in a regular expression.
fn escape_regex(text: &str) -> String {
    let special = |char: char| char.is_ascii_punctuation() && char != '_' && char != '-';
    text.chars().flat_map(|char| special(char).then_some('\\').into_iter().chain([char])).collect()
}

/// Parses a query response.
pub(crate) fn read(body: &[u8]) -> anyhow::Result<Vec<Sample>> {
    #[derive(Deserialize)]
    #[serde(tag = "status", rename_all = "lowercase")]
    enum Response {
        Success { data: Data },
        Error { error: String },
    }
    #[derive(Deserialize)]
    #[serde(tag = "resultType", content = "result", rename_all = "lowercase")]
    enum Data {
        Vector(Vec<Item>),
        Scalar(Value),
    }
    #[derive(Deserialize)]
    struct Item {
        metric: Labels,
        value: Value,
    }
    type Value = (f64, String);
    let response = serde_json::from_slice(body).context("invalid Prometheus response")?;
    let items = match response {
        Response::Error { error } => bail!("{}", cell(&error)),
        Response::Success { data: Data::Vector(items) } => items,
        Response::Success { data: Data::Scalar(value) } => {
            vec![Item { metric: Labels::new(), value }]
        }
    };
    ensure!(items.len() <= SAMPLES_MAX, "response has more than {SAMPLES_MAX} samples");
    let sample = |item: Item| Ok(Sample { labels: item.metric, value: number(&item.value.1)? });
    items.into_iter().map(sample).collect()
}

/// Parses a sample value, including `NaN` and `+Inf`.
pub(crate) fn number(text: &str) -> anyhow::Result<f64> {
    text.parse().with_context(|| format!("{:?} is not a number", cell(text)))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn reason(body: &str) -> String {
        format!("{:#}", read(body.as_bytes()).unwrap_err())
    }

    #[test]
    fn parses_vectors_and_scalars() {
        let body = r#"{"status":"success","data":{"resultType":"vector","result":[
            {"metric":{"instance":"a:1"},"value":[1700000000.1,"1.5"]},
            {"metric":{},"value":[1700000000,"NaN"]}]},"warnings":["x"]}"#;
        let samples = read(body.as_bytes()).unwrap();
        assert_eq!((samples[0].label("instance"), samples[0].value), ("a:1", 1.5));
        assert!(samples[1].value.is_nan() && samples[1].label("instance").is_empty());
        let scalar = r#"{"status":"success","data":{"resultType":"scalar","result":[1,"+Inf"]}}"#;
        assert_eq!(read(scalar.as_bytes()).unwrap()[0].value, f64::INFINITY);
    }

    #[test]
    fn reports_invalid_responses() {
        let error = r#"{"status":"error","errorType":"bad_data","error":"parse error: x"}"#;
        assert_eq!(reason(error), "parse error: x");
        assert!(reason("<html>").contains("invalid Prometheus response"));
        assert!(reason(r#"{"status":"success"}"#).contains("data"));
        let matrix = r#"{"status":"success","data":{"resultType":"matrix","result":[]}}"#;
        assert!(reason(matrix).contains("matrix"), "{}", reason(matrix));
        let word = r#"{"status":"success","data":{"resultType":"scalar","result":[1,"x"]}}"#;
        assert!(reason(word).contains("\"x\" is not a number"));
    }

    #[test]
    fn names_are_escaped() {
        let selector = Selector { job: "a\"b".into(), cluster: String::new() };
        assert_eq!(selector.of("up", ""), r#"up{job="a\"b"}"#);
        let selector = Selector { job: "llm-config-manager".into(), cluster: "eu.1".into() };
        assert_eq!(
            selector.of("up", "x=\"y\""),
            r#"up{job="llm-config-manager", cluster="eu.1", x="y"}"#
        );
        assert!(selector.alerts("").contains(r#"cluster=~"|eu\\.1""#));
        assert_eq!(selector.alerts(" offset 1m").matches("} offset 1m").count(), 2);
    }
}
