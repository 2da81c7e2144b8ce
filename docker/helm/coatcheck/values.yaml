# Required: the daemon's image, with its tag or digest.
image: ""
imagePullSecrets: []

# Required: an existing Secret with the keys cluster-secret and admin-token.
secretName: ""

# The number of server pods. Changing it does not change the membership: run `coatcheck cluster add`
# after raising it, and `coatcheck cluster remove` before lowering it.
servers: 3

# The number of servers that hold each key: 1, 3 or 5. It determines the disruption budget, so after
# the bootstrap change it only together with `coatcheck cluster set-replicas`.
replicas: 3

# The daemon's UID, and the group that has access to the volumes, the secret and the socket. Set them
# to null where the platform assigns them, as OpenShift does. Another UID cannot read existing volumes.
runAsUser: 10001
fsGroup: 10001

# The DNS domain of the Kubernetes cluster.
clusterDomain: cluster.local

spread:
  # Requires a separate node for each server.
  nodes: true
  # Spreads servers evenly over zones. Nodes without a zone label are not used.
  zones: true
  # Declares that pods get the label topology.kubernetes.io/zone although Kubernetes is older than
  # 1.35. With more servers than replicas, servers need it to spread each key over the zones.
  podsHaveZoneLabel: false

server:
  # The daemon's coatcheck.toml. The chart sets paths, addresses and the server's identity
  # through the environment, which takes precedence.
  config: |
    [memory]
    limit = "512MiB"
  # If you change memory.limit, allow at least twice that plus 128MiB here.
  resources:
    requests:
      cpu: 500m
      memory: 2Gi
    limits:
      memory: 2Gi
  # Kubernetes does not allow changing these on an existing StatefulSet.
  storage:
    # Allow at least four times memory.limit.
    size: 4Gi
    # Empty selects the default class.
    className: ""
  # How long a terminating server keeps running while the others have no quorum without it.
  safeToStopWaitSeconds: 300
  podAnnotations: {}
  priorityClassName: ""
  nodeSelector: {}
  tolerations: []

# A pod that runs one command with a server's settings. Render it with `helm template --show-only
# templates/offline.yaml`; do not set these in a release.
offline:
  # The arguments of coatcheck, such as [restore, "-"].
  args: []
  # The number of the stopped server whose volume it uses. With null, it uses a temporary directory.
  server: null
  # Creates that server's claim, after you have deleted it.
  createClaim: false

# A php-fpm Deployment with an agent, to copy into your application's manifests.
example:
  enabled: false
  # Required if enabled: a php-fpm image with the extension and your application.
  image: ""
  pods: 2
  # PHP's UID, or null. It should differ from the daemon's, which may read every session.
  runAsUser: 33
  # Keeps a pod out of service until its agent has reached the cluster, and while the agent hangs. Turn
  # it off in the trial stage of a migration, in which the site does not depend on coatcheck.
  agentProbes: true
