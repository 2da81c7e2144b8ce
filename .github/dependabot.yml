version: 2
updates:
  - package-ecosystem: gomod
    directory: /
    schedule:
      interval: weekly
    groups:
      modules:
        patterns: ["*"]
        # An update of these changes replication or gossip, so it needs the cluster's long suites.
        exclude-patterns: [go.etcd.io/raft/*, github.com/hashicorp/memberlist]

  - package-ecosystem: github-actions
    directory: /
    schedule:
      interval: monthly
    groups:
      actions:
        patterns: ["*"]
