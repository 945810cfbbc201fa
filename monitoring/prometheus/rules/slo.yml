# 30-day service level objectives and error budget burn rate alerts.
#
# - requests-availability: 99.9% of HTTP and gRPC requests complete without a server error.
# - requests-latency: 95% of resolves and single-entry reads and writes complete within 100ms. The
#   histograms must have a bucket boundary at 0.1.
#
# Each alert uses a long window to establish that the burn is significant and a short window to
# confirm that it is ongoing. A burn rate of 14.4 consumes 2% of the budget in an hour, a rate of 6
# consumes 5% in 6 hours, and a rate of 1 consumes 10% in 3 days. The fast alert does not page if
# the burn stopped 5 minutes ago or another alert has just paged for the same outage. Ratios are
# noisy at low traffic, so the fast alert requires 1 request per second and the slow alert 0.1
# averaged over a day. HighErrorRate covers failures below those rates.
#
# Long windows are computed from the recorded 5-minute rates, because querying days of raw series
# would take a second or two per evaluation. Failed and total requests are averaged separately so
# that every request has equal weight.
groups:
  - name: llm_config_slo_recording_rules
    interval: 30s
    rules:
      # `or` takes the union of the HTTP and gRPC series, so a node without gRPC traffic still has a
      # rate. The `0 *` clauses yield 0 instead of no data until the first failure.
      - record: slo:sli_total:rate5m
        expr: |
          sum by (job, cluster) (
            rate(http_requests_total{job="llm-config-manager"}[5m])
            or rate(grpc_requests_total{job="llm-config-manager", method!~"/grpc.health.*"}[5m])
          )
        labels: {slo: requests-availability}
      - record: slo:sli_bad:rate5m
        expr: |
          sum by (job, cluster) (
            rate(http_requests_total{job="llm-config-manager", status=~"5.."}[5m])
              unless (http_requests_total{job="llm-config-manager", status="503"} and on (job, cluster, instance) instance:llm_config_bypassed:5m{job="llm-config-manager"})
            or rate(grpc_requests_total{job="llm-config-manager", method!~"/grpc.health.*", code!~"ABORTED|ALREADY_EXISTS|CANCELLED|FAILED_PRECONDITION|INVALID_ARGUMENT|NOT_FOUND|OK|OUT_OF_RANGE|PERMISSION_DENIED|RESOURCE_EXHAUSTED|UNAUTHENTICATED|UNIMPLEMENTED"}[5m])
              unless (grpc_requests_total{job="llm-config-manager", code="UNAVAILABLE"} and on (job, cluster, instance) instance:llm_config_bypassed:5m{job="llm-config-manager"})
            or 0 * rate(http_requests_total{job="llm-config-manager"}[5m])
            or 0 * rate(grpc_requests_total{job="llm-config-manager", method!~"/grpc.health.*"}[5m])
          )
        labels: {slo: requests-availability}
      - record: slo:sli_total:rate5m
        expr: sum by (job, cluster) (job_protocol_le:entry_duration_seconds_bucket:rate5m{job="llm-config-manager", le="+Inf"})
        labels: {slo: requests-latency}
      - record: slo:sli_bad:rate5m
        expr: |
          sum by (job, cluster) (job_protocol_le:entry_duration_seconds_bucket:rate5m{job="llm-config-manager", le="+Inf"})
          - sum by (job, cluster) (job_protocol_le:entry_duration_seconds_bucket:rate5m{job="llm-config-manager", le="0.1"})
        labels: {slo: requests-latency}
      # Fraction of requests that missed the objective. Absent when there is no traffic.
      - record: slo:sli_error:ratio_rate5m
        expr: slo:sli_bad:rate5m{job="llm-config-manager"} / (slo:sli_total:rate5m{job="llm-config-manager"} > 0)
      - record: slo:sli_error:ratio_rate30m
        expr: |
          avg_over_time(slo:sli_bad:rate5m{job="llm-config-manager"}[30m])
          / (avg_over_time(slo:sli_total:rate5m{job="llm-config-manager"}[30m]) > 0)
      - record: slo:sli_error:ratio_rate1h
        expr: |
          avg_over_time(slo:sli_bad:rate5m{job="llm-config-manager"}[1h])
          / (avg_over_time(slo:sli_total:rate5m{job="llm-config-manager"}[1h]) > 0)
      - record: slo:sli_error:ratio_rate6h
        expr: |
          avg_over_time(slo:sli_bad:rate5m{job="llm-config-manager"}[6h])
          / (avg_over_time(slo:sli_total:rate5m{job="llm-config-manager"}[6h]) > 0)
      - record: slo:sli_error:ratio_rate3d
        expr: |
          avg_over_time(slo:sli_bad:rate5m{job="llm-config-manager"}[3d])
          / (avg_over_time(slo:sli_total:rate5m{job="llm-config-manager"}[3d]) > 0)

  - name: llm_config_slo_budget_recording_rules
    interval: 2m
    rules:
      # Covers less than 30 days if Prometheus has not retained that much data yet.
      - record: slo:sli_error:ratio_rate30d
        expr: |
          avg_over_time(slo:sli_bad:rate5m{job="llm-config-manager"}[30d])
          / (avg_over_time(slo:sli_total:rate5m{job="llm-config-manager"}[30d]) > 0)

  - name: llm_config_slo_objective_recording_rules
    interval: 30s
    rules:
      - record: slo:objective:ratio
        expr: vector(0.999)
        labels: {slo: requests-availability}
      - record: slo:objective:ratio
        expr: vector(0.95)
        labels: {slo: requests-latency}
      - record: slo:error_budget_remaining:ratio
        expr: |
          1 - slo:sli_error:ratio_rate30d{job="llm-config-manager"}
          / on (slo) group_left () (1 - slo:objective:ratio)

  - name: llm_config_slo
    rules:
      - alert: ErrorBudgetBurnFast
        expr: |
          (
            slo:sli_error:ratio_rate1h{job="llm-config-manager"} > on (slo) group_left () (14.4 * (1 - slo:objective:ratio))
            and
            slo:sli_error:ratio_rate5m{job="llm-config-manager"} > on (slo) group_left () (14.4 * (1 - slo:objective:ratio))
            or
            slo:sli_error:ratio_rate6h{job="llm-config-manager"} > on (slo) group_left () (6 * (1 - slo:objective:ratio))
            and
            slo:sli_error:ratio_rate30m{job="llm-config-manager"} > on (slo) group_left () (6 * (1 - slo:objective:ratio))
          )
          and
          slo:sli_error:ratio_rate5m{job="llm-config-manager"} > on (slo) group_left () (1 - slo:objective:ratio)
          and
          avg_over_time(slo:sli_total:rate5m{job="llm-config-manager"}[1h]) > 1
          unless on (job, cluster)
          max_over_time(ALERTS{alertname=~"HighErrorRate|QuorumLost|ServiceDown", alertstate="firing"}[10m])
          unless on (job, cluster)
          ALERTS{alertname="QuorumLost", alertstate="pending"}
        for: 2m
        labels: {severity: critical, component: slo, product: llm-config-manager}
        annotations:
          summary: "Cluster {{ $labels.cluster }} is burning its {{ $labels.slo }} error budget too fast."
          description: "{{ $value | humanizePercentage }} of requests missed the objective. The burn rate is above 14.4 over 1 hour or above 6 over 6 hours. Impact: clients see errors (requests-availability) or slow responses (requests-latency). Find the failing or slow route or method."
          runbook_url: docs/operations/runbooks/alerts.md#errorbudgetburnfast
      - alert: ErrorBudgetBurnSlow
        expr: |
          slo:sli_error:ratio_rate3d{job="llm-config-manager"} > on (slo) group_left () (1 - slo:objective:ratio)
          and
          slo:sli_error:ratio_rate6h{job="llm-config-manager"} > on (slo) group_left () (1 - slo:objective:ratio)
          and
          avg_over_time(slo:sli_total:rate5m{job="llm-config-manager"}[1d]) > 0.1
        for: 1h
        labels: {severity: warning, component: slo, product: llm-config-manager}
        annotations:
          summary: "Cluster {{ $labels.cluster }} is slowly exhausting its {{ $labels.slo }} error budget."
          description: "{{ $value | humanizePercentage }} of requests in the last 3 days missed the objective, which is more than the 30-day budget allows. Impact: clients see errors (requests-availability) or slow responses (requests-latency). File a ticket to investigate during business hours."
          runbook_url: docs/operations/runbooks/alerts.md#errorbudgetburnslow
