//! A stub HTTP server for mocking Prometheus, Alertmanager or a metrics endpoint.

use std::io::{BufRead as _, BufReader, Write as _};
use std::net::{SocketAddr, TcpListener};
use std::sync::{Arc, Mutex};

use llm_config_tests::own_ip;
use percent_encoding::percent_decode_str;
use serde_json::json;

type Response = (u16, String);

pub struct Stub {
    pub address: SocketAddr,
    pub queries: Arc<Mutex<Vec<String>>>,
}

impl Stub {
    /// Serves requests until the process exits. `respond` is called with the path and the decoded
    /// `query` parameter.
    pub fn start(respond: impl Fn(&str, &str) -> Response + Send + 'static) -> Self {
        let listener = TcpListener::bind((own_ip(), 0)).unwrap();
        let stub = Self { address: listener.local_addr().unwrap(), queries: Arc::default() };
        let queries = Arc::clone(&stub.queries);
        std::thread::spawn(move || {
            for mut stream in listener.incoming().flatten() {
                let lines = BufReader::new(&stream).lines().map_while(Result::ok);
                let head: String = lines.take_while(|line| !line.is_empty()).collect();
                let Some(target) = head.split(' ').nth(1) else { continue };
                let (path, parameters) = target.split_once('?').unwrap_or((target, ""));
                let query = parameters.split('&').find_map(|pair| pair.strip_prefix("query="));
                let query = percent_decode_str(query.unwrap_or("")).decode_utf8().unwrap();
                let (status, body) = respond(path, &query);
                queries.lock().unwrap().push(query.into_owned());
                let response = format!("HTTP/1.1 {status} X\r\nconnection: close\r\n\r\n{body}");
                let _closed = stream.write_all(response.as_bytes());
            }
        });
        stub
    }
}

pub type Series = (&'static [(&'static str, &'static str)], f64);

fn vector(series: &[Series]) -> Response {
    let result: Vec<_> = series
        .iter()
        .map(|(labels, value)| {
            let labels: serde_json::Map<_, _> =
                labels.iter().map(|(name, value)| ((*name).to_owned(), (*value).into())).collect();
            json!({"metric": labels, "value": [1_769_860_800.0, value.to_string()]})
        })
        .collect();
    let data = json!({"resultType": "vector", "result": result});
    (200, json!({"status": "success", "data": data}).to_string())
}

/// A query substring and the result to return for matching queries. The first match wins.
pub type Canned = (&'static str, Vec<Series>);

const NODE: &[(&str, &str)] = &[("instance", "a:9090")];

/// Returns the metrics of a healthy single-node cluster named `c`.
fn healthy_metrics(now: f64) -> Vec<Canned> {
    let scalar = |value| vec![(&[] as &[_], value)];
    vec![
        ("count by (cluster) (up", vec![(&[("cluster", "c")], 1.0)]),
        // A full week of 5-minute samples, which also covers any shorter window.
        ("count_over_time((count by (job, cluster)", scalar(2016.0)),
        ("ALERTS{", vec![]),
        ("max_over_time((avg by (job, cluster) (avg_over_time(job_le", scalar(1500.0)),
        ("max_over_time((1000 * histogram_quantile", scalar(48.0)),
        ("min_over_time((100 * avg by (job, cluster) (avg_over_time(job:cache", scalar(82.0)),
        ("max_over_time(", scalar(1.0)),
        ("avg_over_time(job_le", scalar(1000.0)),
        ("1000 * histogram_quantile", scalar(45.0)),
        ("avg_over_time(job:cache_hits", scalar(85.0)),
        ("avg_over_time(instance:cpu_usage", scalar(40.0)),
        ("avg_over_time(process_resident", scalar(1.5)),
        ("avg_over_time(job:config_errors", scalar(0.05)),
        ("avg_over_time(job_group:config_errors", scalar(0.05)),
        ("avg_over_time(instance:llm_config_serving:up", scalar(100.0)),
        ("avg_over_time(slo:sli_bad", scalar(99.95)),
        ("deriv(llm_config_storage_free", vec![(NODE, -1e3)]),
        ("deriv(storage_size", vec![(NODE, 1e3)]),
        ("up{", vec![(NODE, 1.0)]),
        ("backup_off_site_lag", vec![(NODE, 0.0)]),
        ("llm_config_raft_is_leader", vec![(NODE, 1.0)]),
        ("tls_certificate_lifetime", vec![]),
        ("backup_last_success", vec![(NODE, now - 3_600.0)]),
        ("llm_config_storage_free_bytes{", vec![(NODE, 6e11)]),
        ("storage_capacity_bytes{", vec![(NODE, 1e12)]),
        ("storage_size_bytes{", vec![(NODE, 1e9)]),
        ("storage_quota_bytes{", vec![(NODE, 1e11)]),
        (
            "tls_certificate_expiry",
            vec![(&[("instance", "a:9090"), ("certificate", "client")], now + 90.0 * 86_400.0)],
        ),
    ]
}

pub fn now() -> f64 {
    std::time::SystemTime::now().duration_since(std::time::UNIX_EPOCH).unwrap().as_secs_f64()
}

/// Starts a Prometheus stub that reports a healthy cluster, except for `overrides`.
pub fn prometheus(overrides: Vec<Canned>) -> Stub {
    let responses: Vec<Canned> = overrides.into_iter().chain(healthy_metrics(now())).collect();
    Stub::start(move |path, query| {
        if path != "/api/v1/query" {
            return (404, String::new());
        }
        match responses.iter().find(|(part, _)| query.contains(part)) {
            Some((_, series)) => vector(series),
            None => {
                (400, json!({"status": "error", "error": format!("unknown: {query}")}).to_string())
            }
        }
    })
}
