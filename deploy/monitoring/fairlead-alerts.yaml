# Rules for Prometheus. What is wrong is judged by the controller, so an alert and `fairlead status` never disagree.
groups:
  - name: fairlead
    rules:
      - alert: FairleadControllerAway
        expr: up{job="fairlead"} == 0 or absent(up{job="fairlead"})
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: "No metrics come from the controller, so no other alert of Fairlead can fire."
          description: "See whether it runs, and with `fairlead web ls` whether the token has ended."
      - alert: FairleadError
        expr: fairlead_concerns{severity="error"} > 0
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: "Something does not work in {{ or $labels.cluster `the fleet` }}: {{ $labels.subject }}."
          description: "`fairlead status` says what, why, and what to do."
      - alert: FairleadWarning
        expr: fairlead_concerns{severity="warning"} > 0
        for: 30m
        labels: {severity: warning}
        annotations:
          summary: "Something needs a look in {{ or $labels.cluster `the fleet` }}: {{ $labels.subject }}."
          description: "`fairlead status` says what, and what to do."
      - alert: FairleadChangeTakesLong
        expr: fairlead_cluster_state{state=~"changing|deleting"} == 1
        for: 2h
        labels: {severity: warning}
        annotations:
          summary: "Cluster {{ $labels.cluster }} has been {{ $labels.state }} for two hours."
          description: "`fairlead why {{ $labels.cluster }}` says what it waits for."
      - alert: FairleadSnapshotOld
        expr: time() - fairlead_cluster_snapshot_timestamp_seconds > 7 * 86400
        for: 1d
        labels: {severity: warning}
        annotations:
          summary: "Cluster {{ $labels.cluster }} has no snapshot of the last week."
          description: "Run `fairlead snapshot create {{ $labels.cluster }}`."
      - alert: FairleadAgentCertificateEnds
        expr: (fairlead_agent_certificate_end_timestamp_seconds > 0) - time() < 5 * 86400
        for: 1h
        labels: {severity: warning}
        annotations:
          summary: "The agent of {{ $labels.node }} has not renewed its certificate."
          description: "`docker logs fairlead-agent` there says why."
      - alert: FairleadControllerFails
        expr: increase(fairlead_calls_total{outcome=~"INTERNAL|DATABASE_FAILED"}[15m]) > 0
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.method }} fails inside of the controller."
          description: "The controller's log has the cause."
