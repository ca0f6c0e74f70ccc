# Made by `cargo xtask manifests`: change testbed/src/deploy, not this.
---
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata:
  name: etcds.druid.gardener.cloud
spec:
  group: druid.gardener.cloud
  names:
    kind: Etcd
    plural: etcds
    singular: etcd
  scope: Namespaced
  versions:
  - additionalPrinterColumns:
    - jsonPath: .status.ready
      name: Ready
      type: string
    - jsonPath: .status.conditions[?(@.type=="Ready")].status
      name: Quorate
      type: string
    - jsonPath: .status.conditions[?(@.type=="AllMembersReady")].status
      name: All Members Ready
      type: string
    - jsonPath: .status.conditions[?(@.type=="BackupReady")].status
      name: Backup Ready
      type: string
    - jsonPath: .status.conditions[?(@.type=="ClusterIDMismatch")].status
      name: Cluster ID Mismatch
      type: string
    - jsonPath: .metadata.creationTimestamp
      name: Age
      type: date
    - jsonPath: .spec.replicas
      name: Cluster Size
      priority: 1
      type: integer
    - jsonPath: .status.currentReplicas
      name: Current Replicas
      priority: 1
      type: integer
    - jsonPath: .status.readyReplicas
      name: Ready Replicas
      priority: 1
      type: integer
    - jsonPath: .status.upgrade.phase
      name: Upgrade
      priority: 1
      type: string
    - jsonPath: .status.upgrade.reason
      name: Upgrade Reason
      priority: 1
      type: string
    name: v1alpha1
    schema:
      openAPIV3Schema:
        description: An etcd cluster, with its backups.
        properties:
          apiVersion:
            type: string
          kind:
            type: string
          metadata:
            type: object
          spec:
            description: What is wanted of an etcd cluster.
            properties:
              annotations:
                additionalProperties:
                  type: string
                description: Annotations of the pods.
                type: object
              backup:
                description: The backups, and what stands beside each member for them.
                properties:
                  compression:
                    description: How snapshots are packed.
                    properties:
                      enabled:
                        description: Whether; without it, yes.
                        type: boolean
                      policy:
                        description: How; without it, gzip.
                        enum:
                        - gzip
                        - lzw
                        - zlib
                        type: string
                    type: object
                  deltaSnapshotMemoryLimit:
                    anyOf:
                    - type: integer
                    - type: string
                    description: At which size a delta snapshot is taken before its time; without it, 100Mi.
                    pattern: >-
                      ^(\+|-)?(([0-9]+(\.[0-9]*)?)|(\.[0-9]+))(([KMGTPE]i)|[numkMGTPE]|([eE](\+|-)?(([0-9]+(\.[0-9]*)?)|(\.[0-9]+))))?$
                    x-kubernetes-int-or-string: true
                  deltaSnapshotPeriod:
                    description: How often delta snapshots are taken.
                    pattern: ^([0-9]+(\.[0-9]+)?(ns|us|µs|ms|s|m|h))+$
                    type: string
                  deltaSnapshotRetentionPeriod:
                    description: How long delta snapshots are kept after the next full one.
                    pattern: ^([0-9]+(\.[0-9]+)?(ns|us|µs|ms|s|m|h))+$
                    type: string
                  enableProfiling:
                    description: Whether the sidecar serves profiles of itself.
                    type: boolean
                  env:
                    description: More environment variables of the container.
                    items:
                      properties:
                        name:
                          type: string
                        value:
                          type: string
                        valueFrom:
                          properties:
                            configMapKeyRef:
                              properties:
                                key:
                                  type: string
                                name:
                                  default: ""
                                  type: string
                                optional:
                                  type: boolean
                              required:
                              - key
                              type: object
                            fieldRef:
                              properties:
                                apiVersion:
                                  type: string
                                fieldPath:
                                  type: string
                              required:
                              - fieldPath
                              type: object
                            fileKeyRef:
                              properties:
                                key:
                                  type: string
                                optional:
                                  type: boolean
                                path:
                                  type: string
                                volumeName:
                                  type: string
                              required:
                              - key
                              - path
                              - volumeName
                              type: object
                            resourceFieldRef:
                              properties:
                                containerName:
                                  type: string
                                divisor:
                                  anyOf:
                                  - type: integer
                                  - type: string
                                  pattern: >-
                                    ^(\+|-)?(([0-9]+(\.[0-9]*)?)|(\.[0-9]+))(([KMGTPE]i)|[numkMGTPE]|([eE](\+|-)?(([0-9]+(\.[0-9]*)?)|(\.[0-9]+))))?$
                                  x-kubernetes-int-or-string: true
                                resource:
                                  type: string
                              required:
                              - resource
                              type: object
                            secretKeyRef:
                              properties:
                                key:
                                  type: string
                                name:
                                  default: ""
                                  type: string
                                optional:
                                  type: boolean
                              required:
                              - key
                              type: object
                          type: object
                      required:
                      - name
                      type: object
                    maxItems: 5
                    type: array
                    x-kubernetes-list-map-keys:
                    - name
                    x-kubernetes-list-type: map
                  etcdSnapshotTimeout:
                    description: How long a full snapshot may take; without it, 15m.
                    pattern: ^([0-9]+(\.[0-9]+)?(ns|us|µs|ms|s|m|h))+$
                    type: string
                  fullSnapshotSchedule:
                    description: When full snapshots are taken.
                    pattern: >-
                      ^(\*|[1-5]?[0-9]|[1-5]?[0-9]-[1-5]?[0-9]|(?:[1-9]|[1-4][0-9]|5[0-9])\/(?:[1-9]|[1-4][0-9]|5[0-9]|60)|\*\/(?:[1-9]|[1-4][0-9]|5[0-9]|60))\s+(\*|[0-9]|1[0-9]|2[0-3]|[0-9]-(?:[0-9]|1[0-9]|2[0-3])|1[0-9]-(?:1[0-9]|2[0-3])|2[0-3]-2[0-3]|(?:[1-9]|1[0-9]|2[0-3])\/(?:[1-9]|1[0-9]|2[0-4])|\*\/(?:[1-9]|1[0-9]|2[0-4]))\s+(\*|[1-9]|[12][0-9]|3[01]|[1-9]-(?:[1-9]|[12][0-9]|3[01])|[12][0-9]-(?:[12][0-9]|3[01])|3[01]-3[01]|(?:[1-9]|[12][0-9]|30)\/(?:[1-9]|[12][0-9]|3[01])|\*\/(?:[1-9]|[12][0-9]|3[01]))\s+(\*|[1-9]|1[0-2]|[1-9]-(?:[1-9]|1[0-2])|1[0-2]-1[0-2]|(?:[1-9]|1[0-2])\/(?:[1-9]|1[0-2])|\*\/(?:[1-9]|1[0-2]))\s+(\*|[1-7]|[1-6]-[1-7]|[1-6]\/[1-7]|\*\/[1-7])$
                    type: string
                  garbageCollectionPeriod:
                    description: How often old snapshots are looked for.
                    pattern: ^([0-9]+(\.[0-9]+)?(ns|us|µs|ms|s|m|h))+$
                    type: string
                  garbageCollectionPolicy:
                    description: Which old snapshots are kept; without it, the newest ones.
                    enum:
                    - Exponential
                    - LimitBased
                    type: string
                  image:
                    description: The image; without it, that of the image vector.
                    type: string
                  leaderElection:
                    description: How the sidecars find out who takes snapshots.
                    properties:
                      etcdConnectionTimeout:
                        description: How long an etcd may take to answer.
                        pattern: ^([0-9]+(\.[0-9]+)?(ns|us|µs|ms|s|m|h))+$
                        type: string
                      reelectionPeriod:
                        description: How often they ask.
                        pattern: ^([0-9]+(\.[0-9]+)?(ns|us|µs|ms|s|m|h))+$
                        type: string
                    type: object
                  maxBackupsLimitBasedGC:
                    description: How many full snapshots are kept if `LimitBased`; without it, 7.
                    format: int32
                    type: integer
                  port:
                    description: The port of the sidecar; without it, 8080.
                    format: int32
                    type: integer
                  resources:
                    description: What the container needs and may use.
                    properties:
                      claims:
                        items:
                          properties:
                            name:
                              type: string
                            request:
                              type: string
                          required:
                          - name
                          type: object
                        type: array
                      limits:
                        additionalProperties:
                          anyOf:
                          - type: integer
                          - type: string
                          pattern: >-
                            ^(\+|-)?(([0-9]+(\.[0-9]*)?)|(\.[0-9]+))(([KMGTPE]i)|[numkMGTPE]|([eE](\+|-)?(([0-9]+(\.[0-9]*)?)|(\.[0-9]+))))?$
                          x-kubernetes-int-or-string: true
                        type: object
                      requests:
                        additionalProperties:
                          anyOf:
                          - type: integer
                          - type: string
                          pattern: >-
                            ^(\+|-)?(([0-9]+(\.[0-9]*)?)|(\.[0-9]+))(([KMGTPE]i)|[numkMGTPE]|([eE](\+|-)?(([0-9]+(\.[0-9]*)?)|(\.[0-9]+))))?$
                          x-kubernetes-int-or-string: true
                        type: object
                    type: object
                  snapshotCompaction:
                    description: The making of one snapshot out of many.
                    properties:
                      eventsThreshold:
                        description: After how many revisions; without it, as the operator is configured.
                        format: int64
                        type: integer
                      resources:
                        description: What the container needs. Limits are ignored.
                        properties:
                          claims:
                            items:
                              properties:
                                name:
                                  type: string
                                request:
                                  type: string
                              required:
                              - name
                              type: object
                            type: array
                          limits:
                            additionalProperties:
                              anyOf:
                              - type: integer
                              - type: string
                              pattern: >-
                                ^(\+|-)?(([0-9]+(\.[0-9]*)?)|(\.[0-9]+))(([KMGTPE]i)|[numkMGTPE]|([eE](\+|-)?(([0-9]+(\.[0-9]*)?)|(\.[0-9]+))))?$
                              x-kubernetes-int-or-string: true
                            type: object
                          requests:
                            additionalProperties:
                              anyOf:
                              - type: integer
                              - type: string
                              pattern: >-
                                ^(\+|-)?(([0-9]+(\.[0-9]*)?)|(\.[0-9]+))(([KMGTPE]i)|[numkMGTPE]|([eE](\+|-)?(([0-9]+(\.[0-9]*)?)|(\.[0-9]+))))?$
                              x-kubernetes-int-or-string: true
                            type: object
                        type: object
                      triggerFullSnapshotThreshold:
                        description: |-
                          After how many revisions a full snapshot is taken instead; without it, as the operator is
                          configured.
                        format: int64
                        type: integer
                    type: object
                  store:
                    description: Where backups are kept; without it, there are none.
                    properties:
                      container:
                        description: The bucket, or its like.
                        maxLength: 63
                        pattern: ^[a-zA-Z0-9][a-zA-Z0-9._-]{1,61}[a-zA-Z0-9]$
                        type: string
                      endpointOverride:
                        description: The address of the object store, if it is not the provider's own.
                        type: string
                        x-kubernetes-validations:
                        - message: endpoint override must be a valid URL.
                          rule: isURL(self)
                      prefix:
                        description: What the names of all backups begin with.
                        type: string
                      provider:
                        description: S3, ABS, GCS, Swift, OSS, ECS, OCS or Local, or another name of one of them.
                        type: string
                      secretRef:
                        description: The credentials.
                        properties:
                          name:
                            description: Its name.
                            type: string
                          namespace:
                            description: Ignored.
                            type: string
                        type: object
                        x-kubernetes-map-type: atomic
                    required:
                    - prefix
                    type: object
                  tls:
                    description: Certificates between the sidecar and whoever calls it; without it, no TLS.
                    properties:
                      clientTLSSecretRef:
                        description: The client's own.
                        properties:
                          name:
                            description: Its name.
                            type: string
                          namespace:
                            description: Ignored.
                            type: string
                        type: object
                        x-kubernetes-map-type: atomic
                      serverTLSSecretRef:
                        description: The server's own.
                        properties:
                          name:
                            description: Its name.
                            type: string
                          namespace:
                            description: Ignored.
                            type: string
                        type: object
                        x-kubernetes-map-type: atomic
                      tlsCASecretRef:
                        description: Who signed them.
                        properties:
                          dataKey:
                            description: The key in the Secret; without it, ca.crt.
                            type: string
                          name:
                            description: The Secret's name.
                            type: string
                          namespace:
                            description: Ignored.
                            type: string
                        type: object
                        x-kubernetes-map-type: atomic
                    required:
                    - serverTLSSecretRef
                    - tlsCASecretRef
                    type: object
                  volumeMounts:
                    description: Where the container sees volumes of spec.volumes.
                    items:
                      properties:
                        mountPath:
                          type: string
                        mountPropagation:
                          type: string
                        name:
                          type: string
                        readOnly:
                          type: boolean
                        recursiveReadOnly:
                          type: string
                        subPath:
                          type: string
                        subPathExpr:
                          type: string
                      required:
                      - mountPath
                      - name
                      type: object
                    maxItems: 5
                    type: array
                    x-kubernetes-list-map-keys:
                    - mountPath
                    x-kubernetes-list-type: map
                type: object
                x-kubernetes-validations:
                - message: >-
                    etcd.spec.backup.garbageCollectionPeriod must be greater than
                    etcd.spec.backup.deltaSnapshotPeriod
                  rule: "!(has(self.deltaSnapshotPeriod) && has(self.garbageCollectionPeriod)) || duration(self.deltaSnapshotPeriod).getSeconds() < duration(self.garbageCollectionPeriod).getSeconds()"
              etcd:
                description: The members' etcd.
                properties:
                  additionalAdvertisePeerURLs:
                    description: |-
                      More URLs of members for peers elsewhere, as etcd-druid had them before v0.39. Those of
                      additionalAdvertisedURLs come after them.
                    items:
                      description: More addresses of one member.
                      properties:
                        memberName:
                          description: Its name.
                          maxLength: 253
                          pattern: ^[a-z0-9]([-a-z0-9]*[a-z0-9])?-[0-9]+$
                          type: string
                        urls:
                          description: The addresses.
                          items:
                            type: string
                          maxItems: 5
                          minItems: 1
                          type: array
                          x-kubernetes-list-type: atomic
                      required:
                      - memberName
                      - urls
                      type: object
                    maxItems: 10
                    type: array
                  additionalAdvertisedURLs:
                    description: More URLs of members, for clients and peers elsewhere.
                    properties:
                      clientURLs:
                        description: Where clients reach members.
                        properties:
                          members:
                            description: The members that have more URLs.
                            items:
                              description: More URLs of one member.
                              properties:
                                name:
                                  description: Its name.
                                  maxLength: 253
                                  pattern: ^[a-z0-9]([-a-z0-9]*[a-z0-9])?-[0-9]+$
                                  type: string
                                urls:
                                  description: The URLs, each with a port.
                                  items:
                                    maxLength: 2048
                                    type: string
                                    x-kubernetes-validations:
                                    - message: must be a valid http:// or https:// URL (e.g., https://10.0.0.1:2379)
                                      rule: (self.startsWith('http://') || self.startsWith('https://')) && isURL(self)
                                  maxItems: 5
                                  minItems: 1
                                  type: array
                                  x-kubernetes-list-type: set
                              required:
                              - name
                              - urls
                              type: object
                            maxItems: 10
                            minItems: 1
                            type: array
                            x-kubernetes-list-type: atomic
                          overrideDefaultURL:
                            default: false
                            description: "Whether these members have no other URLs: without it, that of their pod comes first."
                            type: boolean
                        required:
                        - members
                        type: object
                      peerURLs:
                        description: Where members reach each other.
                        properties:
                          members:
                            description: The members that have more URLs.
                            items:
                              description: More URLs of one member.
                              properties:
                                name:
                                  description: Its name.
                                  maxLength: 253
                                  pattern: ^[a-z0-9]([-a-z0-9]*[a-z0-9])?-[0-9]+$
                                  type: string
                                urls:
                                  description: The URLs, each with a port.
                                  items:
                                    maxLength: 2048
                                    type: string
                                    x-kubernetes-validations:
                                    - message: must be a valid http:// or https:// URL (e.g., https://10.0.0.1:2379)
                                      rule: (self.startsWith('http://') || self.startsWith('https://')) && isURL(self)
                                  maxItems: 5
                                  minItems: 1
                                  type: array
                                  x-kubernetes-list-type: set
                              required:
                              - name
                              - urls
                              type: object
                            maxItems: 10
                            minItems: 1
                            type: array
                            x-kubernetes-list-type: atomic
                          overrideDefaultURL:
                            default: false
                            description: "Whether these members have no other URLs: without it, that of their pod comes first."
                            type: boolean
                        required:
                        - members
                        type: object
                    type: object
                  authSecretRef:
                    description: Ignored.
                    properties:
                      name:
                        description: Its name.
                        type: string
                      namespace:
                        description: Ignored.
                        type: string
                    type: object
                    x-kubernetes-map-type: atomic
                  backendBboltFreelistType:
                    description: How the database keeps its list of free pages; without it, as an array.
                    enum:
                    - array
                    - map
                    type: string
                  bootstrapWithExistingCluster:
                    description: "A running cluster that the members are to join. Not done yet: such an Etcd is left as it is."
                    properties:
                      clientEndpoints:
                        description: Where its clients reach it.
                        items:
                          maxLength: 2048
                          type: string
                          x-kubernetes-validations:
                          - message: >-
                              must be a valid http:// or https:// URL (e.g.,
                              https://etcd-source-client.source-ns.svc:2379)
                            rule: (self.startsWith('http://') || self.startsWith('https://')) && isURL(self)
                        maxItems: 10
                        minItems: 1
                        type: array
                        x-kubernetes-list-type: set
                      members:
                        description: Its members.
                        items:
                          description: A member of a running cluster.
                          properties:
                            name:
                              description: Its name.
                              maxLength: 253
                              minLength: 1
                              pattern: ^[a-z0-9]([-a-z0-9]*[a-z0-9])?$
                              type: string
                            peerUrls:
                              description: Where its peers reach it.
                              items:
                                maxLength: 2048
                                type: string
                                x-kubernetes-validations:
                                - message: must be a valid http:// or https:// URL (e.g., https://10.0.0.1:2380)
                                  rule: (self.startsWith('http://') || self.startsWith('https://')) && isURL(self)
                              maxItems: 5
                              minItems: 1
                              type: array
                              x-kubernetes-list-type: set
                          required:
                          - name
                          - peerUrls
                          type: object
                        maxItems: 10
                        minItems: 1
                        type: array
                        x-kubernetes-list-type: atomic
                    required:
                    - clientEndpoints
                    - members
                    type: object
                  clientPort:
                    description: The port for clients; without it, 2379.
                    format: int32
                    type: integer
                  clientService:
                    description: The Service for clients.
                    properties:
                      annotations:
                        additionalProperties:
                          type: string
                        description: Its annotations.
                        type: object
                      labels:
                        additionalProperties:
                          type: string
                        description: More labels of it.
                        type: object
                      trafficDistribution:
                        description: Which members clients are led to first.
                        enum:
                        - PreferSameZone
                        - PreferSameNode
                        - PreferClose
                        type: string
                    type: object
                  clientUrlTls:
                    description: Certificates between clients and members; without it, no TLS.
                    properties:
                      clientTLSSecretRef:
                        description: The client's own.
                        properties:
                          name:
                            description: Its name.
                            type: string
                          namespace:
                            description: Ignored.
                            type: string
                        type: object
                        x-kubernetes-map-type: atomic
                      serverTLSSecretRef:
                        description: The server's own.
                        properties:
                          name:
                            description: Its name.
                            type: string
                          namespace:
                            description: Ignored.
                            type: string
                        type: object
                        x-kubernetes-map-type: atomic
                      tlsCASecretRef:
                        description: Who signed them.
                        properties:
                          dataKey:
                            description: The key in the Secret; without it, ca.crt.
                            type: string
                          name:
                            description: The Secret's name.
                            type: string
                          namespace:
                            description: Ignored.
                            type: string
                        type: object
                        x-kubernetes-map-type: atomic
                    required:
                    - serverTLSSecretRef
                    - tlsCASecretRef
                    type: object
                  defragmentationSchedule:
                    description: When members are defragmented; without it, never.
                    pattern: >-
                      ^(\*|[1-5]?[0-9]|[1-5]?[0-9]-[1-5]?[0-9]|(?:[1-9]|[1-4][0-9]|5[0-9])\/(?:[1-9]|[1-4][0-9]|5[0-9]|60)|\*\/(?:[1-9]|[1-4][0-9]|5[0-9]|60))\s+(\*|[0-9]|1[0-9]|2[0-3]|[0-9]-(?:[0-9]|1[0-9]|2[0-3])|1[0-9]-(?:1[0-9]|2[0-3])|2[0-3]-2[0-3]|(?:[1-9]|1[0-9]|2[0-3])\/(?:[1-9]|1[0-9]|2[0-4])|\*\/(?:[1-9]|1[0-9]|2[0-4]))\s+(\*|[1-9]|[12][0-9]|3[01]|[1-9]-(?:[1-9]|[12][0-9]|3[01])|[12][0-9]-(?:[12][0-9]|3[01])|3[01]-3[01]|(?:[1-9]|[12][0-9]|30)\/(?:[1-9]|[12][0-9]|3[01])|\*\/(?:[1-9]|[12][0-9]|3[01]))\s+(\*|[1-9]|1[0-2]|[1-9]-(?:[1-9]|1[0-2])|1[0-2]-1[0-2]|(?:[1-9]|1[0-2])\/(?:[1-9]|1[0-2])|\*\/(?:[1-9]|1[0-2]))\s+(\*|[1-7]|[1-6]-[1-7]|[1-6]\/[1-7]|\*\/[1-7])$
                    type: string
                  enableGRPCGateway:
                    description: Whether etcd answers JSON too.
                    type: boolean
                  env:
                    description: More environment variables of the container.
                    items:
                      properties:
                        name:
                          type: string
                        value:
                          type: string
                        valueFrom:
                          properties:
                            configMapKeyRef:
                              properties:
                                key:
                                  type: string
                                name:
                                  default: ""
                                  type: string
                                optional:
                                  type: boolean
                              required:
                              - key
                              type: object
                            fieldRef:
                              properties:
                                apiVersion:
                                  type: string
                                fieldPath:
                                  type: string
                              required:
                              - fieldPath
                              type: object
                            fileKeyRef:
                              properties:
                                key:
                                  type: string
                                optional:
                                  type: boolean
                                path:
                                  type: string
                                volumeName:
                                  type: string
                              required:
                              - key
                              - path
                              - volumeName
                              type: object
                            resourceFieldRef:
                              properties:
                                containerName:
                                  type: string
                                divisor:
                                  anyOf:
                                  - type: integer
                                  - type: string
                                  pattern: >-
                                    ^(\+|-)?(([0-9]+(\.[0-9]*)?)|(\.[0-9]+))(([KMGTPE]i)|[numkMGTPE]|([eE](\+|-)?(([0-9]+(\.[0-9]*)?)|(\.[0-9]+))))?$
                                  x-kubernetes-int-or-string: true
                                resource:
                                  type: string
                              required:
                              - resource
                              type: object
                            secretKeyRef:
                              properties:
                                key:
                                  type: string
                                name:
                                  default: ""
                                  type: string
                                optional:
                                  type: boolean
                              required:
                              - key
                              type: object
                          type: object
                      required:
                      - name
                      type: object
                    maxItems: 5
                    type: array
                    x-kubernetes-list-map-keys:
                    - name
                    x-kubernetes-list-type: map
                  etcdDefragTimeout:
                    description: How long a defragmentation may take; without it, 15m.
                    pattern: ^([0-9]+(\.[0-9]+)?(ns|us|µs|ms|s|m|h))+$
                    type: string
                  heartbeatDuration:
                    description: How often each member renews its lease; without it, 10s.
                    pattern: ^([0-9]+(\.[0-9]+)?(ns|us|µs|ms|s|m|h))+$
                    type: string
                  image:
                    description: The image; without it, that of the image vector.
                    type: string
                  metrics:
                    description: How much etcd measures; without it, basic.
                    enum:
                    - basic
                    - extensive
                    type: string
                  peerUrlTls:
                    description: Certificates between members; without it, no TLS.
                    properties:
                      clientTLSSecretRef:
                        description: "Not used: members show each other the server's."
                        properties:
                          name:
                            description: Its name.
                            type: string
                          namespace:
                            description: Ignored.
                            type: string
                        type: object
                        x-kubernetes-map-type: atomic
                      serverTLSSecretRef:
                        description: Each member's own.
                        properties:
                          name:
                            description: Its name.
                            type: string
                          namespace:
                            description: Ignored.
                            type: string
                        type: object
                        x-kubernetes-map-type: atomic
                      skipClientSANVerification:
                        description: Whether a member takes another's certificate whatever address it is for.
                        type: boolean
                      tlsCASecretRef:
                        description: Who signed them.
                        properties:
                          dataKey:
                            description: The key in the Secret; without it, ca.crt.
                            type: string
                          name:
                            description: The Secret's name.
                            type: string
                          namespace:
                            description: Ignored.
                            type: string
                        type: object
                        x-kubernetes-map-type: atomic
                    required:
                    - serverTLSSecretRef
                    - tlsCASecretRef
                    type: object
                  quota:
                    anyOf:
                    - type: integer
                    - type: string
                    description: The largest size of the database; without it, 8Gi.
                    pattern: >-
                      ^(\+|-)?(([0-9]+(\.[0-9]*)?)|(\.[0-9]+))(([KMGTPE]i)|[numkMGTPE]|([eE](\+|-)?(([0-9]+(\.[0-9]*)?)|(\.[0-9]+))))?$
                    x-kubernetes-int-or-string: true
                  resources:
                    description: What the container needs and may use.
                    properties:
                      claims:
                        items:
                          properties:
                            name:
                              type: string
                            request:
                              type: string
                          required:
                          - name
                          type: object
                        type: array
                      limits:
                        additionalProperties:
                          anyOf:
                          - type: integer
                          - type: string
                          pattern: >-
                            ^(\+|-)?(([0-9]+(\.[0-9]*)?)|(\.[0-9]+))(([KMGTPE]i)|[numkMGTPE]|([eE](\+|-)?(([0-9]+(\.[0-9]*)?)|(\.[0-9]+))))?$
                          x-kubernetes-int-or-string: true
                        type: object
                      requests:
                        additionalProperties:
                          anyOf:
                          - type: integer
                          - type: string
                          pattern: >-
                            ^(\+|-)?(([0-9]+(\.[0-9]*)?)|(\.[0-9]+))(([KMGTPE]i)|[numkMGTPE]|([eE](\+|-)?(([0-9]+(\.[0-9]*)?)|(\.[0-9]+))))?$
                          x-kubernetes-int-or-string: true
                        type: object
                    type: object
                  serverPort:
                    description: The port for peers; without it, 2380.
                    format: int32
                    type: integer
                  snapshotCount:
                    description: After how many entries raft takes a snapshot; without it, 10000.
                    format: int64
                    type: integer
                  volumeMounts:
                    description: Where the container sees volumes of spec.volumes.
                    items:
                      properties:
                        mountPath:
                          type: string
                        mountPropagation:
                          type: string
                        name:
                          type: string
                        readOnly:
                          type: boolean
                        recursiveReadOnly:
                          type: string
                        subPath:
                          type: string
                        subPathExpr:
                          type: string
                      required:
                      - mountPath
                      - name
                      type: object
                    maxItems: 5
                    type: array
                    x-kubernetes-list-map-keys:
                    - mountPath
                    x-kubernetes-list-type: map
                  wrapperPort:
                    description: The port of the container's own interface; without it, 9095.
                    format: int32
                    type: integer
                type: object
                x-kubernetes-validations:
                - message: when peerUrlTls is enabled, all additional advertise peer URLs must use https://
                  rule: "!has(self.peerUrlTls) || !has(self.additionalAdvertisePeerURLs) || self.additionalAdvertisePeerURLs.all(m, m.urls.all(u, u.startsWith('https://')))"
                - message: >-
                    when peerUrlTls is not enabled, all additional advertise peer URLs must use
                    http://
                  rule: >-
                    has(self.peerUrlTls) || !has(self.additionalAdvertisePeerURLs) ||
                    self.additionalAdvertisePeerURLs.all(m, m.urls.all(u, u.startsWith('http://')))
                - message: when peerUrlTls is enabled, all additional advertise peer URLs must use https://
                  rule: "!has(self.peerUrlTls) || !has(self.additionalAdvertisedURLs) || !has(self.additionalAdvertisedURLs.peerURLs) || self.additionalAdvertisedURLs.peerURLs.members.all(m, m.urls.all(u, u.startsWith('https://')))"
                - message: >-
                    when peerUrlTls is not enabled, all additional advertise peer URLs must use
                    http://
                  rule: >-
                    has(self.peerUrlTls) || !has(self.additionalAdvertisedURLs) ||
                    !has(self.additionalAdvertisedURLs.peerURLs) ||
                    self.additionalAdvertisedURLs.peerURLs.members.all(m, m.urls.all(u, u.startsWith('http://')))
                - message: >-
                    when clientUrlTls is enabled, all additional advertise client URLs must use
                    https://
                  rule: "!has(self.clientUrlTls) || !has(self.additionalAdvertisedURLs) || !has(self.additionalAdvertisedURLs.clientURLs) || self.additionalAdvertisedURLs.clientURLs.members.all(m, m.urls.all(u, u.startsWith('https://')))"
                - message: >-
                    when clientUrlTls is not enabled, all additional advertise client URLs must use
                    http://
                  rule: >-
                    has(self.clientUrlTls) || !has(self.additionalAdvertisedURLs) ||
                    !has(self.additionalAdvertisedURLs.clientURLs) ||
                    self.additionalAdvertisedURLs.clientURLs.members.all(m, m.urls.all(u, u.startsWith('http://')))
                - message: >-
                    when peerUrlTls is enabled, all bootstrapWithExistingCluster member peer URLs
                    must use https://
                  rule: "!has(self.peerUrlTls) || !has(self.bootstrapWithExistingCluster) || self.bootstrapWithExistingCluster.members.all(m, m.peerUrls.all(u, u.startsWith('https://')))"
                - message: >-
                    when peerUrlTls is not enabled, all bootstrapWithExistingCluster member peer
                    URLs must use http://
                  rule: >-
                    has(self.peerUrlTls) || !has(self.bootstrapWithExistingCluster) ||
                    self.bootstrapWithExistingCluster.members.all(m, m.peerUrls.all(u, u.startsWith('http://')))
                - message: >-
                    when clientUrlTls is enabled, all bootstrapWithExistingCluster clientEndpoints
                    must use https://
                  rule: "!has(self.clientUrlTls) || !has(self.bootstrapWithExistingCluster) || self.bootstrapWithExistingCluster.clientEndpoints.all(u, u.startsWith('https://'))"
                - message: >-
                    when clientUrlTls is not enabled, all bootstrapWithExistingCluster
                    clientEndpoints must use http://
                  rule: >-
                    has(self.clientUrlTls) || !has(self.bootstrapWithExistingCluster) ||
                    self.bootstrapWithExistingCluster.clientEndpoints.all(u, u.startsWith('http://'))
                - message: >-
                    etcd.spec.etcd.bootstrapWithExistingCluster cannot be added after the Etcd
                    resource has been created
                  rule: >-
                    has(oldSelf.bootstrapWithExistingCluster) ||
                    !has(self.bootstrapWithExistingCluster)
              externallyManagedMemberAddresses:
                description: "The addresses of members that somebody else runs. Not done yet: such an Etcd is left as it is."
                items:
                  type: string
                type: array
                x-kubernetes-list-type: set
              imagePullSecrets:
                description: |-
                  Secrets in the namespace of the Etcd with registry credentials for its members and Jobs, in addition to the
                  operator's `imagePullSecrets`.
                items:
                  description: >-
                    LocalObjectReference contains enough information to let you locate the
                    referenced object inside the same namespace.
                  properties:
                    name:
                      description: "Name of the referent. This field is effectively required, but due to backwards compatibility is allowed to be empty. Instances of this type with an empty value here are almost certainly wrong. More info: https://kubernetes.io/docs/concepts/overview/working-with-objects/names/#names"
                      type: string
                  required:
                  - name
                  type: object
                type: array
              labels:
                additionalProperties:
                  type: string
                description: Labels of the pods.
                type: object
              memberNamePrefix:
                description: What the names of all members begin with, before the name of the pod.
                maxLength: 63
                pattern: ^[a-z0-9]([-a-z0-9]*[a-z0-9])?$
                type: string
                x-kubernetes-validations:
                - message: etcd.spec.memberNamePrefix is an immutable field
                  rule: self == oldSelf
              persistentVolumeClaimRetentionPolicy:
                description: >-
                  What becomes of the volumes of members that leave for good, because `replicas`
                  is lowered.
                properties:
                  whenScaled:
                    description: "After members have left for good: without it, `Retain`. Hibernation deletes none."
                    enum:
                    - Retain
                    - Delete
                    type: string
                type: object
              priorityClassName:
                description: The priority of the pods.
                type: string
              replicas:
                description: The number of members. 0 is hibernation.
                format: int32
                type: integer
                x-kubernetes-validations:
                - message: etcd runs with 9 members at most.
                  rule: self <= 9
              runAsRoot:
                description: Whether the containers run as root; without it, as user 65532.
                type: boolean
              schedulingConstraints:
                description: Where pods may run.
                properties:
                  affinity:
                    description: As in a pod.
                    properties:
                      nodeAffinity:
                        properties:
                          preferredDuringSchedulingIgnoredDuringExecution:
                            items:
                              properties:
                                preference:
                                  properties:
                                    matchExpressions:
                                      items:
                                        properties:
                                          key:
                                            type: string
                                          operator:
                                            type: string
                                          values:
                                            items:
                                              type: string
                                            type: array
                                        required:
                                        - key
                                        - operator
                                        type: object
                                      type: array
                                    matchFields:
                                      items:
                                        properties:
                                          key:
                                            type: string
                                          operator:
                                            type: string
                                          values:
                                            items:
                                              type: string
                                            type: array
                                        required:
                                        - key
                                        - operator
                                        type: object
                                      type: array
                                  type: object
                                weight:
                                  format: int32
                                  type: integer
                              required:
                              - preference
                              - weight
                              type: object
                            type: array
                          requiredDuringSchedulingIgnoredDuringExecution:
                            properties:
                              nodeSelectorTerms:
                                items:
                                  properties:
                                    matchExpressions:
                                      items:
                                        properties:
                                          key:
                                            type: string
                                          operator:
                                            type: string
                                          values:
                                            items:
                                              type: string
                                            type: array
                                        required:
                                        - key
                                        - operator
                                        type: object
                                      type: array
                                    matchFields:
                                      items:
                                        properties:
                                          key:
                                            type: string
                                          operator:
                                            type: string
                                          values:
                                            items:
                                              type: string
                                            type: array
                                        required:
                                        - key
                                        - operator
                                        type: object
                                      type: array
                                  type: object
                                type: array
                            required:
                            - nodeSelectorTerms
                            type: object
                        type: object
                      podAffinity:
                        properties:
                          preferredDuringSchedulingIgnoredDuringExecution:
                            items:
                              properties:
                                podAffinityTerm:
                                  properties:
                                    labelSelector:
                                      properties:
                                        matchExpressions:
                                          items:
                                            properties:
                                              key:
                                                type: string
                                              operator:
                                                type: string
                                              values:
                                                items:
                                                  type: string
                                                type: array
                                            required:
                                            - key
                                            - operator
                                            type: object
                                          type: array
                                        matchLabels:
                                          additionalProperties:
                                            type: string
                                          type: object
                                      type: object
                                      x-kubernetes-map-type: atomic
                                    matchLabelKeys:
                                      items:
                                        type: string
                                      type: array
                                    mismatchLabelKeys:
                                      items:
                                        type: string
                                      type: array
                                    namespaceSelector:
                                      properties:
                                        matchExpressions:
                                          items:
                                            properties:
                                              key:
                                                type: string
                                              operator:
                                                type: string
                                              values:
                                                items:
                                                  type: string
                                                type: array
                                            required:
                                            - key
                                            - operator
                                            type: object
                                          type: array
                                        matchLabels:
                                          additionalProperties:
                                            type: string
                                          type: object
                                      type: object
                                      x-kubernetes-map-type: atomic
                                    namespaces:
                                      items:
                                        type: string
                                      type: array
                                    topologyKey:
                                      type: string
                                  required:
                                  - topologyKey
                                  type: object
                                weight:
                                  format: int32
                                  type: integer
                              required:
                              - podAffinityTerm
                              - weight
                              type: object
                            type: array
                          requiredDuringSchedulingIgnoredDuringExecution:
                            items:
                              properties:
                                labelSelector:
                                  properties:
                                    matchExpressions:
                                      items:
                                        properties:
                                          key:
                                            type: string
                                          operator:
                                            type: string
                                          values:
                                            items:
                                              type: string
                                            type: array
                                        required:
                                        - key
                                        - operator
                                        type: object
                                      type: array
                                    matchLabels:
                                      additionalProperties:
                                        type: string
                                      type: object
                                  type: object
                                  x-kubernetes-map-type: atomic
                                matchLabelKeys:
                                  items:
                                    type: string
                                  type: array
                                mismatchLabelKeys:
                                  items:
                                    type: string
                                  type: array
                                namespaceSelector:
                                  properties:
                                    matchExpressions:
                                      items:
                                        properties:
                                          key:
                                            type: string
                                          operator:
                                            type: string
                                          values:
                                            items:
                                              type: string
                                            type: array
                                        required:
                                        - key
                                        - operator
                                        type: object
                                      type: array
                                    matchLabels:
                                      additionalProperties:
                                        type: string
                                      type: object
                                  type: object
                                  x-kubernetes-map-type: atomic
                                namespaces:
                                  items:
                                    type: string
                                  type: array
                                topologyKey:
                                  type: string
                              required:
                              - topologyKey
                              type: object
                            type: array
                        type: object
                      podAntiAffinity:
                        properties:
                          preferredDuringSchedulingIgnoredDuringExecution:
                            items:
                              properties:
                                podAffinityTerm:
                                  properties:
                                    labelSelector:
                                      properties:
                                        matchExpressions:
                                          items:
                                            properties:
                                              key:
                                                type: string
                                              operator:
                                                type: string
                                              values:
                                                items:
                                                  type: string
                                                type: array
                                            required:
                                            - key
                                            - operator
                                            type: object
                                          type: array
                                        matchLabels:
                                          additionalProperties:
                                            type: string
                                          type: object
                                      type: object
                                      x-kubernetes-map-type: atomic
                                    matchLabelKeys:
                                      items:
                                        type: string
                                      type: array
                                    mismatchLabelKeys:
                                      items:
                                        type: string
                                      type: array
                                    namespaceSelector:
                                      properties:
                                        matchExpressions:
                                          items:
                                            properties:
                                              key:
                                                type: string
                                              operator:
                                                type: string
                                              values:
                                                items:
                                                  type: string
                                                type: array
                                            required:
                                            - key
                                            - operator
                                            type: object
                                          type: array
                                        matchLabels:
                                          additionalProperties:
                                            type: string
                                          type: object
                                      type: object
                                      x-kubernetes-map-type: atomic
                                    namespaces:
                                      items:
                                        type: string
                                      type: array
                                    topologyKey:
                                      type: string
                                  required:
                                  - topologyKey
                                  type: object
                                weight:
                                  format: int32
                                  type: integer
                              required:
                              - podAffinityTerm
                              - weight
                              type: object
                            type: array
                          requiredDuringSchedulingIgnoredDuringExecution:
                            items:
                              properties:
                                labelSelector:
                                  properties:
                                    matchExpressions:
                                      items:
                                        properties:
                                          key:
                                            type: string
                                          operator:
                                            type: string
                                          values:
                                            items:
                                              type: string
                                            type: array
                                        required:
                                        - key
                                        - operator
                                        type: object
                                      type: array
                                    matchLabels:
                                      additionalProperties:
                                        type: string
                                      type: object
                                  type: object
                                  x-kubernetes-map-type: atomic
                                matchLabelKeys:
                                  items:
                                    type: string
                                  type: array
                                mismatchLabelKeys:
                                  items:
                                    type: string
                                  type: array
                                namespaceSelector:
                                  properties:
                                    matchExpressions:
                                      items:
                                        properties:
                                          key:
                                            type: string
                                          operator:
                                            type: string
                                          values:
                                            items:
                                              type: string
                                            type: array
                                        required:
                                        - key
                                        - operator
                                        type: object
                                      type: array
                                    matchLabels:
                                      additionalProperties:
                                        type: string
                                      type: object
                                  type: object
                                  x-kubernetes-map-type: atomic
                                namespaces:
                                  items:
                                    type: string
                                  type: array
                                topologyKey:
                                  type: string
                              required:
                              - topologyKey
                              type: object
                            type: array
                        type: object
                    type: object
                  tolerations:
                    description: As in a pod.
                    items:
                      properties:
                        effect:
                          type: string
                        key:
                          type: string
                        operator:
                          type: string
                        tolerationSeconds:
                          format: int64
                          type: integer
                        value:
                          type: string
                      type: object
                    type: array
                  topologySpreadConstraints:
                    description: As in a pod.
                    items:
                      properties:
                        labelSelector:
                          properties:
                            matchExpressions:
                              items:
                                properties:
                                  key:
                                    type: string
                                  operator:
                                    type: string
                                  values:
                                    items:
                                      type: string
                                    type: array
                                required:
                                - key
                                - operator
                                type: object
                              type: array
                            matchLabels:
                              additionalProperties:
                                type: string
                              type: object
                          type: object
                          x-kubernetes-map-type: atomic
                        matchLabelKeys:
                          items:
                            type: string
                          type: array
                        maxSkew:
                          format: int32
                          type: integer
                        minDomains:
                          format: int32
                          type: integer
                        nodeAffinityPolicy:
                          type: string
                        nodeTaintsPolicy:
                          type: string
                        topologyKey:
                          type: string
                        whenUnsatisfiable:
                          type: string
                      required:
                      - maxSkew
                      - topologyKey
                      - whenUnsatisfiable
                      type: object
                    type: array
                type: object
              selector:
                description: Ignored.
                properties:
                  matchExpressions:
                    items:
                      properties:
                        key:
                          type: string
                        operator:
                          type: string
                        values:
                          items:
                            type: string
                          type: array
                      required:
                      - key
                      - operator
                      type: object
                    type: array
                  matchLabels:
                    additionalProperties:
                      type: string
                    type: object
                type: object
                x-kubernetes-map-type: atomic
              sharedConfig:
                description: What etcd and its sidecar have to agree on.
                properties:
                  autoCompactionMode:
                    description: |-
                      Whether the history is compacted after a time or after so many revisions; without it, after
                      a time.
                    enum:
                    - periodic
                    - revision
                    type: string
                  autoCompactionRetention:
                    description: "How much of the history is kept: a time or a number of revisions; without it, 30m."
                    type: string
                type: object
              storageCapacity:
                anyOf:
                - type: integer
                - type: string
                description: The size of the volumes; without it, 16Gi.
                pattern: >-
                  ^(\+|-)?(([0-9]+(\.[0-9]*)?)|(\.[0-9]+))(([KMGTPE]i)|[numkMGTPE]|([eE](\+|-)?(([0-9]+(\.[0-9]*)?)|(\.[0-9]+))))?$
                x-kubernetes-int-or-string: true
              storageClass:
                description: The class of the volumes; without it, the default of the Kubernetes cluster.
                type: string
                x-kubernetes-validations:
                - message: etcd.spec.storageClass is an immutable field
                  rule: self == oldSelf
              upgrade:
                description: How this Etcd takes part in upgrades of etcd.
                properties:
                  enabled:
                    description: |-
                      `true`: on the next release, whatever the operator's feature gate says. `false`: on the old
                      one. Without it, as the gate says; if nobody names that either, it keeps the one that it runs.
                    type: boolean
                  holdLast:
                    description: |-
                      Leave the last member on the old release: until it goes, the way back is free. The way back
                      itself holds nobody.
                    type: boolean
                  memberStartTimeout:
                    description: |-
                      How long a restarted member may take to become healthy before the operator reverts it or halts the update.
                      Default: the operator's `controllers.etcd.memberStartTimeout`.
                    maxLength: 32
                    pattern: ^([0-9]+(\.[0-9]+)?(ns|us|µs|ms|s|m|h))+$
                    type: string
                    x-kubernetes-validations:
                    - message: memberStartTimeout must be greater than zero
                      rule: duration(self) > duration('0s')
                  paused:
                    description: Touch no further member.
                    type: boolean
                  replacePods:
                    description: >-
                      Give each member a new pod for another release, even where its images could be
                      changed in place.
                    type: boolean
                  version:
                    description: |-
                      The series of etcd to run, such as `"3.6"`: the latest release of it in the operator's image vector, reached
                      one series at a time, up or down. It goes before `enabled` and before what the operator says.
                    pattern: ^3\.[0-9]{1,2}$
                    type: string
                type: object
              volumeClaimTemplate:
                description: The name of the volumes; without it, that of the Etcd.
                type: string
                x-kubernetes-validations:
                - message: etcd.spec.VolumeClaimTemplate is an immutable field
                  rule: self == oldSelf
              volumes:
                description: More volumes of the pods.
                items:
                  properties:
                    awsElasticBlockStore:
                      properties:
                        fsType:
                          type: string
                        partition:
                          format: int32
                          type: integer
                        readOnly:
                          type: boolean
                        volumeID:
                          type: string
                      required:
                      - volumeID
                      type: object
                    azureDisk:
                      properties:
                        cachingMode:
                          type: string
                        diskName:
                          type: string
                        diskURI:
                          type: string
                        fsType:
                          type: string
                        kind:
                          type: string
                        readOnly:
                          type: boolean
                      required:
                      - diskName
                      - diskURI
                      type: object
                    azureFile:
                      properties:
                        readOnly:
                          type: boolean
                        secretName:
                          type: string
                        shareName:
                          type: string
                      required:
                      - secretName
                      - shareName
                      type: object
                    cephfs:
                      properties:
                        monitors:
                          items:
                            type: string
                          type: array
                        path:
                          type: string
                        readOnly:
                          type: boolean
                        secretFile:
                          type: string
                        secretRef:
                          properties:
                            name:
                              default: ""
                              type: string
                          type: object
                        user:
                          type: string
                      required:
                      - monitors
                      type: object
                    cinder:
                      properties:
                        fsType:
                          type: string
                        readOnly:
                          type: boolean
                        secretRef:
                          properties:
                            name:
                              default: ""
                              type: string
                          type: object
                        volumeID:
                          type: string
                      required:
                      - volumeID
                      type: object
                    configMap:
                      properties:
                        defaultMode:
                          format: int32
                          type: integer
                        items:
                          items:
                            properties:
                              key:
                                type: string
                              mode:
                                format: int32
                                type: integer
                              path:
                                type: string
                            required:
                            - key
                            - path
                            type: object
                          type: array
                        name:
                          default: ""
                          type: string
                        optional:
                          type: boolean
                      type: object
                    csi:
                      properties:
                        driver:
                          type: string
                        fsType:
                          type: string
                        nodePublishSecretRef:
                          properties:
                            name:
                              default: ""
                              type: string
                          type: object
                        readOnly:
                          type: boolean
                        volumeAttributes:
                          additionalProperties:
                            type: string
                          type: object
                      required:
                      - driver
                      type: object
                    downwardAPI:
                      properties:
                        defaultMode:
                          format: int32
                          type: integer
                        items:
                          items:
                            properties:
                              fieldRef:
                                properties:
                                  apiVersion:
                                    type: string
                                  fieldPath:
                                    type: string
                                required:
                                - fieldPath
                                type: object
                              mode:
                                format: int32
                                type: integer
                              path:
                                type: string
                              resourceFieldRef:
                                properties:
                                  containerName:
                                    type: string
                                  divisor:
                                    anyOf:
                                    - type: integer
                                    - type: string
                                    pattern: >-
                                      ^(\+|-)?(([0-9]+(\.[0-9]*)?)|(\.[0-9]+))(([KMGTPE]i)|[numkMGTPE]|([eE](\+|-)?(([0-9]+(\.[0-9]*)?)|(\.[0-9]+))))?$
                                    x-kubernetes-int-or-string: true
                                  resource:
                                    type: string
                                required:
                                - resource
                                type: object
                            required:
                            - path
                            type: object
                          type: array
                      type: object
                    emptyDir:
                      properties:
                        medium:
                          type: string
                        sizeLimit:
                          anyOf:
                          - type: integer
                          - type: string
                          pattern: >-
                            ^(\+|-)?(([0-9]+(\.[0-9]*)?)|(\.[0-9]+))(([KMGTPE]i)|[numkMGTPE]|([eE](\+|-)?(([0-9]+(\.[0-9]*)?)|(\.[0-9]+))))?$
                          x-kubernetes-int-or-string: true
                      type: object
                    ephemeral:
                      properties:
                        volumeClaimTemplate:
                          properties:
                            metadata:
                              properties:
                                annotations:
                                  additionalProperties:
                                    type: string
                                  type: object
                                creationTimestamp:
                                  format: date-time
                                  type: string
                                deletionGracePeriodSeconds:
                                  format: int64
                                  type: integer
                                deletionTimestamp:
                                  format: date-time
                                  type: string
                                finalizers:
                                  items:
                                    type: string
                                  type: array
                                generateName:
                                  type: string
                                generation:
                                  format: int64
                                  type: integer
                                labels:
                                  additionalProperties:
                                    type: string
                                  type: object
                                managedFields:
                                  items:
                                    properties:
                                      apiVersion:
                                        type: string
                                      fieldsType:
                                        type: string
                                      fieldsV1:
                                        type: object
                                      manager:
                                        type: string
                                      operation:
                                        type: string
                                      subresource:
                                        type: string
                                      time:
                                        format: date-time
                                        type: string
                                    type: object
                                  type: array
                                name:
                                  type: string
                                namespace:
                                  type: string
                                ownerReferences:
                                  items:
                                    properties:
                                      apiVersion:
                                        type: string
                                      blockOwnerDeletion:
                                        type: boolean
                                      controller:
                                        type: boolean
                                      kind:
                                        type: string
                                      name:
                                        type: string
                                      uid:
                                        type: string
                                    required:
                                    - apiVersion
                                    - kind
                                    - name
                                    - uid
                                    type: object
                                  type: array
                                resourceVersion:
                                  type: string
                                selfLink:
                                  type: string
                                uid:
                                  type: string
                              type: object
                            spec:
                              properties:
                                accessModes:
                                  items:
                                    type: string
                                  type: array
                                dataSource:
                                  properties:
                                    apiGroup:
                                      type: string
                                    kind:
                                      type: string
                                    name:
                                      type: string
                                  required:
                                  - kind
                                  - name
                                  type: object
                                dataSourceRef:
                                  properties:
                                    apiGroup:
                                      type: string
                                    kind:
                                      type: string
                                    name:
                                      type: string
                                    namespace:
                                      type: string
                                  required:
                                  - kind
                                  - name
                                  type: object
                                resources:
                                  properties:
                                    limits:
                                      additionalProperties:
                                        anyOf:
                                        - type: integer
                                        - type: string
                                        pattern: >-
                                          ^(\+|-)?(([0-9]+(\.[0-9]*)?)|(\.[0-9]+))(([KMGTPE]i)|[numkMGTPE]|([eE](\+|-)?(([0-9]+(\.[0-9]*)?)|(\.[0-9]+))))?$
                                        x-kubernetes-int-or-string: true
                                      type: object
                                    requests:
                                      additionalProperties:
                                        anyOf:
                                        - type: integer
                                        - type: string
                                        pattern: >-
                                          ^(\+|-)?(([0-9]+(\.[0-9]*)?)|(\.[0-9]+))(([KMGTPE]i)|[numkMGTPE]|([eE](\+|-)?(([0-9]+(\.[0-9]*)?)|(\.[0-9]+))))?$
                                        x-kubernetes-int-or-string: true
                                      type: object
                                  type: object
                                selector:
                                  properties:
                                    matchExpressions:
                                      items:
                                        properties:
                                          key:
                                            type: string
                                          operator:
                                            type: string
                                          values:
                                            items:
                                              type: string
                                            type: array
                                        required:
                                        - key
                                        - operator
                                        type: object
                                      type: array
                                    matchLabels:
                                      additionalProperties:
                                        type: string
                                      type: object
                                  type: object
                                  x-kubernetes-map-type: atomic
                                storageClassName:
                                  type: string
                                volumeAttributesClassName:
                                  type: string
                                volumeMode:
                                  type: string
                                volumeName:
                                  type: string
                              type: object
                          required:
                          - spec
                          type: object
                      type: object
                    fc:
                      properties:
                        fsType:
                          type: string
                        lun:
                          format: int32
                          type: integer
                        readOnly:
                          type: boolean
                        targetWWNs:
                          items:
                            type: string
                          type: array
                        wwids:
                          items:
                            type: string
                          type: array
                      type: object
                    flexVolume:
                      properties:
                        driver:
                          type: string
                        fsType:
                          type: string
                        options:
                          additionalProperties:
                            type: string
                          type: object
                        readOnly:
                          type: boolean
                        secretRef:
                          properties:
                            name:
                              default: ""
                              type: string
                          type: object
                      required:
                      - driver
                      type: object
                    flocker:
                      properties:
                        datasetName:
                          type: string
                        datasetUUID:
                          type: string
                      type: object
                    gcePersistentDisk:
                      properties:
                        fsType:
                          type: string
                        partition:
                          format: int32
                          type: integer
                        pdName:
                          type: string
                        readOnly:
                          type: boolean
                      required:
                      - pdName
                      type: object
                    gitRepo:
                      properties:
                        directory:
                          type: string
                        repository:
                          type: string
                        revision:
                          type: string
                      required:
                      - repository
                      type: object
                    glusterfs:
                      properties:
                        endpoints:
                          type: string
                        path:
                          type: string
                        readOnly:
                          type: boolean
                      required:
                      - endpoints
                      - path
                      type: object
                    hostPath:
                      properties:
                        path:
                          type: string
                        type:
                          type: string
                      required:
                      - path
                      type: object
                    image:
                      properties:
                        pullPolicy:
                          type: string
                        reference:
                          type: string
                      type: object
                    iscsi:
                      properties:
                        chapAuthDiscovery:
                          type: boolean
                        chapAuthSession:
                          type: boolean
                        fsType:
                          type: string
                        initiatorName:
                          type: string
                        iqn:
                          type: string
                        iscsiInterface:
                          type: string
                        lun:
                          format: int32
                          type: integer
                        portals:
                          items:
                            type: string
                          type: array
                        readOnly:
                          type: boolean
                        secretRef:
                          properties:
                            name:
                              default: ""
                              type: string
                          type: object
                        targetPortal:
                          type: string
                      required:
                      - iqn
                      - lun
                      - targetPortal
                      type: object
                    name:
                      type: string
                    nfs:
                      properties:
                        path:
                          type: string
                        readOnly:
                          type: boolean
                        server:
                          type: string
                      required:
                      - path
                      - server
                      type: object
                    persistentVolumeClaim:
                      properties:
                        claimName:
                          type: string
                        readOnly:
                          type: boolean
                      required:
                      - claimName
                      type: object
                    photonPersistentDisk:
                      properties:
                        fsType:
                          type: string
                        pdID:
                          type: string
                      required:
                      - pdID
                      type: object
                    portworxVolume:
                      properties:
                        fsType:
                          type: string
                        readOnly:
                          type: boolean
                        volumeID:
                          type: string
                      required:
                      - volumeID
                      type: object
                    projected:
                      properties:
                        defaultMode:
                          format: int32
                          type: integer
                        sources:
                          items:
                            properties:
                              clusterTrustBundle:
                                properties:
                                  labelSelector:
                                    properties:
                                      matchExpressions:
                                        items:
                                          properties:
                                            key:
                                              type: string
                                            operator:
                                              type: string
                                            values:
                                              items:
                                                type: string
                                              type: array
                                          required:
                                          - key
                                          - operator
                                          type: object
                                        type: array
                                      matchLabels:
                                        additionalProperties:
                                          type: string
                                        type: object
                                    type: object
                                    x-kubernetes-map-type: atomic
                                  name:
                                    type: string
                                  optional:
                                    type: boolean
                                  path:
                                    type: string
                                  signerName:
                                    type: string
                                required:
                                - path
                                type: object
                              configMap:
                                properties:
                                  items:
                                    items:
                                      properties:
                                        key:
                                          type: string
                                        mode:
                                          format: int32
                                          type: integer
                                        path:
                                          type: string
                                      required:
                                      - key
                                      - path
                                      type: object
                                    type: array
                                  name:
                                    default: ""
                                    type: string
                                  optional:
                                    type: boolean
                                type: object
                              downwardAPI:
                                properties:
                                  items:
                                    items:
                                      properties:
                                        fieldRef:
                                          properties:
                                            apiVersion:
                                              type: string
                                            fieldPath:
                                              type: string
                                          required:
                                          - fieldPath
                                          type: object
                                        mode:
                                          format: int32
                                          type: integer
                                        path:
                                          type: string
                                        resourceFieldRef:
                                          properties:
                                            containerName:
                                              type: string
                                            divisor:
                                              anyOf:
                                              - type: integer
                                              - type: string
                                              pattern: >-
                                                ^(\+|-)?(([0-9]+(\.[0-9]*)?)|(\.[0-9]+))(([KMGTPE]i)|[numkMGTPE]|([eE](\+|-)?(([0-9]+(\.[0-9]*)?)|(\.[0-9]+))))?$
                                              x-kubernetes-int-or-string: true
                                            resource:
                                              type: string
                                          required:
                                          - resource
                                          type: object
                                      required:
                                      - path
                                      type: object
                                    type: array
                                type: object
                              podCertificate:
                                properties:
                                  certificateChainPath:
                                    type: string
                                  credentialBundlePath:
                                    type: string
                                  keyPath:
                                    type: string
                                  keyType:
                                    type: string
                                  maxExpirationSeconds:
                                    format: int32
                                    type: integer
                                  signerName:
                                    type: string
                                required:
                                - keyType
                                - signerName
                                type: object
                              secret:
                                properties:
                                  items:
                                    items:
                                      properties:
                                        key:
                                          type: string
                                        mode:
                                          format: int32
                                          type: integer
                                        path:
                                          type: string
                                      required:
                                      - key
                                      - path
                                      type: object
                                    type: array
                                  name:
                                    default: ""
                                    type: string
                                  optional:
                                    type: boolean
                                type: object
                              serviceAccountToken:
                                properties:
                                  audience:
                                    type: string
                                  expirationSeconds:
                                    format: int64
                                    type: integer
                                  path:
                                    type: string
                                required:
                                - path
                                type: object
                            type: object
                          type: array
                      type: object
                    quobyte:
                      properties:
                        group:
                          type: string
                        readOnly:
                          type: boolean
                        registry:
                          type: string
                        tenant:
                          type: string
                        user:
                          type: string
                        volume:
                          type: string
                      required:
                      - registry
                      - volume
                      type: object
                    rbd:
                      properties:
                        fsType:
                          type: string
                        image:
                          type: string
                        keyring:
                          type: string
                        monitors:
                          items:
                            type: string
                          type: array
                        pool:
                          type: string
                        readOnly:
                          type: boolean
                        secretRef:
                          properties:
                            name:
                              default: ""
                              type: string
                          type: object
                        user:
                          type: string
                      required:
                      - image
                      - monitors
                      type: object
                    scaleIO:
                      properties:
                        fsType:
                          type: string
                        gateway:
                          type: string
                        protectionDomain:
                          type: string
                        readOnly:
                          type: boolean
                        secretRef:
                          properties:
                            name:
                              default: ""
                              type: string
                          type: object
                        sslEnabled:
                          type: boolean
                        storageMode:
                          type: string
                        storagePool:
                          type: string
                        system:
                          type: string
                        volumeName:
                          type: string
                      required:
                      - gateway
                      - secretRef
                      - system
                      type: object
                    secret:
                      properties:
                        defaultMode:
                          format: int32
                          type: integer
                        items:
                          items:
                            properties:
                              key:
                                type: string
                              mode:
                                format: int32
                                type: integer
                              path:
                                type: string
                            required:
                            - key
                            - path
                            type: object
                          type: array
                        optional:
                          type: boolean
                        secretName:
                          type: string
                      type: object
                    storageos:
                      properties:
                        fsType:
                          type: string
                        readOnly:
                          type: boolean
                        secretRef:
                          properties:
                            name:
                              default: ""
                              type: string
                          type: object
                        volumeName:
                          type: string
                        volumeNamespace:
                          type: string
                      type: object
                    vsphereVolume:
                      properties:
                        fsType:
                          type: string
                        storagePolicyID:
                          type: string
                        storagePolicyName:
                          type: string
                        volumePath:
                          type: string
                      required:
                      - volumePath
                      type: object
                  required:
                  - name
                  type: object
                maxItems: 5
                type: array
                x-kubernetes-list-map-keys:
                - name
                x-kubernetes-list-type: map
            required:
            - backup
            - etcd
            - labels
            - replicas
            type: object
            x-kubernetes-validations:
            - message: etcd.spec.storageClass is an immutable field.
              rule: has(self.storageClass) == has(oldSelf.storageClass)
            - message: etcd.spec.volumeClaimTemplate is an immutable field.
              rule: has(self.volumeClaimTemplate) == has(oldSelf.volumeClaimTemplate)
            - message: etcd.spec.memberNamePrefix is an immutable field.
              rule: has(self.memberNamePrefix) == has(oldSelf.memberNamePrefix)
            - message: >-
                etcd.spec.externallyManagedMemberAddresses length must equal to
                etcd.spec.replicas.
              rule: "!has(self.externallyManagedMemberAddresses) || self.externallyManagedMemberAddresses.size() == self.replicas"
            - message: >-
                etcd.spec.externallyManagedMemberAddresses field must only be set during
                creation.
              rule: >-
                has(self.externallyManagedMemberAddresses) ==
                has(oldSelf.externallyManagedMemberAddresses)
            - message: all etcd.volumeMounts must reference a volume declared in spec.volumes
              rule: "!has(self.etcd.volumeMounts) || has(self.volumes) && self.etcd.volumeMounts.all(m, self.volumes.exists(v, v.name == m.name))"
            - message: all backup.volumeMounts must reference a volume declared in spec.volumes
              rule: "!has(self.backup.volumeMounts) || has(self.volumes) && self.backup.volumeMounts.all(m, self.volumes.exists(v, v.name == m.name))"
          status:
            description: What is.
            properties:
              bootstrapWithExistingCluster:
                description: The cluster that the members have joined, as long as members of it are left.
                properties:
                  joinedAt:
                    description: When all had joined.
                    format: date-time
                    type: string
                  members:
                    description: The members that were there before.
                    items:
                      description: A member that was there before.
                      properties:
                        name:
                          description: Its name.
                          type: string
                        peerUrls:
                          description: Where its peers reached it.
                          items:
                            type: string
                          type: array
                          x-kubernetes-list-type: atomic
                      required:
                      - name
                      - peerUrls
                      type: object
                    type: array
                    x-kubernetes-list-type: atomic
                required:
                - joinedAt
                - members
                type: object
              conditions:
                description: What is the case.
                items:
                  description: One thing that is the case, is not, or is not known.
                  properties:
                    lastTransitionTime:
                      description: When the status last changed.
                      format: date-time
                      type: string
                    lastUpdateTime:
                      description: When it was last looked at.
                      format: date-time
                      type: string
                    message:
                      description: Why, as a sentence.
                      type: string
                    reason:
                      description: Why, as a word.
                      type: string
                    status:
                      description: "`True`, `False` or `Unknown`."
                      type: string
                    type:
                      description: What it is about.
                      type: string
                  required:
                  - lastTransitionTime
                  - lastUpdateTime
                  - message
                  - reason
                  - status
                  - type
                  type: object
                type: array
              currentReplicas:
                description: How many pods are of the StatefulSet's current revision.
                format: int32
                type: integer
              etcd:
                description: The StatefulSet.
                properties:
                  apiVersion:
                    description: Group and version of the kind.
                    type: string
                  kind:
                    description: Its kind.
                    type: string
                  name:
                    description: Its name.
                    type: string
                required:
                - kind
                - name
                type: object
              labelSelector:
                description: Not set any more.
                properties:
                  matchExpressions:
                    items:
                      properties:
                        key:
                          type: string
                        operator:
                          type: string
                        values:
                          items:
                            type: string
                          type: array
                      required:
                      - key
                      - operator
                      type: object
                    type: array
                  matchLabels:
                    additionalProperties:
                      type: string
                    type: object
                type: object
                x-kubernetes-map-type: atomic
              lastErrors:
                description: What went wrong in the last operation.
                items:
                  description: An error of the last operation.
                  properties:
                    code:
                      description: A stable name of it.
                      type: string
                    description:
                      description: What happened.
                      type: string
                    observedAt:
                      description: When.
                      format: date-time
                      type: string
                  required:
                  - code
                  - description
                  - observedAt
                  type: object
                type: array
              lastOperation:
                description: What the operator last did, or is doing.
                properties:
                  description:
                    description: What it is about.
                    type: string
                  lastUpdateTime:
                    description: When this was written.
                    format: date-time
                    type: string
                  runID:
                    description: Joins what was logged of it.
                    type: string
                  state:
                    description: "`Processing`, `Succeeded`, `Error` or `Requeue`."
                    type: string
                  type:
                    description: "`Create`, `Reconcile` or `Delete`."
                    type: string
                required:
                - description
                - lastUpdateTime
                - runID
                - state
                - type
                type: object
              members:
                description: The members that have registered.
                items:
                  description: A member, as its lease tells of it.
                  properties:
                    id:
                      description: Its number, in hexadecimal.
                      type: string
                    lastTransitionTime:
                      description: When the status last changed.
                      format: date-time
                      type: string
                    name:
                      description: Its name.
                      type: string
                    reason:
                      description: Why.
                      type: string
                    role:
                      description: "`Leader` or `Member`."
                      type: string
                    status:
                      description: "`Ready`, `NotReady` or `Unknown`."
                      type: string
                  required:
                  - lastTransitionTime
                  - name
                  - reason
                  - status
                  type: object
                type: array
              observedGeneration:
                description: The generation of the Etcd that this is about.
                format: int64
                type: integer
              observedSpec:
                description: "The spec of that generation: it holds until a newer one can be followed."
                type: object
                x-kubernetes-preserve-unknown-fields: true
              peerUrlTLSEnabled:
                description: Not set any more.
                type: boolean
              ready:
                description: Whether all pods are ready and as they are wanted.
                type: boolean
              readyReplicas:
                description: How many pods are ready.
                format: int32
                type: integer
              replicas:
                description: The same.
                format: int32
                type: integer
              selector:
                description: The labels of the pods, for the scale subresource.
                type: string
              upgrade:
                description: The upgrade of etcd, or the way back, that is under way or was the last.
                properties:
                  attempts:
                    description: How many snapshots of this attempt have failed.
                    format: int64
                    type: integer
                  awaitedWaves:
                    description: >-
                      The earlier waves of the `rollout` that have selected an Etcd while the upgrade
                      of this Etcd has been outstanding.
                    items:
                      type: string
                    type: array
                  direction:
                    description: "`Upgrade`, `Rollback`, or `Roll` if the release stays."
                    type: string
                  finishedAt:
                    description: When it was done.
                    format: date-time
                    type: string
                  from:
                    description: The release that it set out from.
                    type: string
                  history:
                    description: >-
                      The last upgrade and rollback. Rolling updates on the same version do not
                      overwrite them.
                    properties:
                      finishedAt:
                        description: When that upgrade succeeded.
                        format: date-time
                        type: string
                      longestHealthySeconds:
                        description: The longest completed period since that upgrade in which all members were ready.
                        format: int64
                        type: integer
                      rolledBackFrom:
                        description: >-
                          The highest version that the Etcd was rolled back from and has not reached
                          again.
                        type: string
                      startedAt:
                        description: >-
                          When that upgrade started to restart members. Set only until the upgrade
                          succeeds.
                        format: date-time
                        type: string
                      upgradedTo:
                        description: >-
                          The target version of the last upgrade that restarted a member. A rollback
                          clears it.
                        type: string
                    type: object
                  lastTransitionTime:
                    description: When the phase last changed.
                    format: date-time
                    type: string
                  longestWriteGapMilliseconds:
                    description: >-
                      The longest time in which the cluster committed nothing, in the last upgrade
                      under `rollout.stop.writeGap`.
                    format: int64
                    type: integer
                  members:
                    description: All members.
                    items:
                      description: A member in an upgrade.
                      properties:
                        name:
                          description: Its name.
                          type: string
                        phase:
                          description: "`Pending`, `Replacing`, `Replaced` or `PutBack`."
                          type: string
                        version:
                          description: The release that it runs.
                          type: string
                      required:
                      - name
                      type: object
                    type: array
                  message:
                    description: Why it is not further, and what can be done about it.
                    type: string
                  pendingVersion:
                    description: The release that it goes to when its turn in the operator's `rollout` comes.
                    type: string
                  phase:
                    description: |-
                      `Preflight`, `Snapshot`, `Rolling`, `Finalizing`, `Succeeded`, `PuttingBack`, `RolledBack`,
                      `Blocked`, `Refused`, `Waiting` or `Paused`.
                    type: string
                  reason:
                    description: Why it is not further, as a word.
                    type: string
                  record:
                    description: What the operator goes on from.
                    properties:
                      attempt:
                        description: The number of the attempt.
                        format: int64
                        type: integer
                      cleared:
                        description: When the preflight last passed.
                        format: date-time
                        type: string
                      current:
                        description: The member that is being replaced.
                        properties:
                          failed:
                            description: Why it is to be put back.
                            properties:
                              behind:
                                description: How far it is behind, raft entries.
                                format: int64
                                type: integer
                              code:
                                description: What, as a word.
                                type: string
                              exits:
                                description: How often it ended.
                                format: int64
                                type: integer
                              text:
                                description: What was said.
                                type: string
                              version:
                                description: What it runs.
                                type: string
                            required:
                            - code
                            type: object
                          from:
                            description: The release that it ran.
                            type: string
                          fromTemplate:
                            description: The fingerprint of the rest of its template.
                            type: string
                          member:
                            description: Which.
                            type: string
                          since:
                            description: When it was last asked to restart.
                            format: date-time
                            type: string
                          to:
                            description: The release that it is to run.
                            type: string
                          toTemplate:
                            description: The fingerprint of the rest of the template that it is to have.
                            type: string
                        required:
                        - from
                        - member
                        - since
                        - to
                        type: object
                      from:
                        description: The release that it set out from.
                        type: string
                      fromTemplate:
                        description: The fingerprint of the rest of the template that it set out from.
                        type: string
                      halt:
                        description: Why a person has to look.
                        properties:
                          back:
                            description: What it runs now.
                            type: string
                          code:
                            description: Why, as a word.
                            type: string
                          failures:
                            description: The number of failed snapshots or restarts.
                            format: int64
                            type: integer
                          member:
                            description: Which member.
                            type: string
                          revision:
                            description: Where the data was compared.
                            format: int64
                            type: integer
                          text:
                            description: The last reason, or the hashes.
                            type: string
                          trouble:
                            description: How it failed.
                            properties:
                              behind:
                                description: How far it is behind, raft entries.
                                format: int64
                                type: integer
                              code:
                                description: What, as a word.
                                type: string
                              exits:
                                description: How often it ended.
                                format: int64
                                type: integer
                              text:
                                description: What was said.
                                type: string
                              version:
                                description: What it runs.
                                type: string
                            required:
                            - code
                            type: object
                          version:
                            description: What it failed on.
                            type: string
                        required:
                        - code
                        type: object
                      members:
                        description: How far members are.
                        items:
                          description: How far a member is.
                          properties:
                            name:
                              description: Its name.
                              type: string
                            phase:
                              description: "`Replacing`, `Replaced` or `PutBack`."
                              type: string
                          required:
                          - name
                          - phase
                          type: object
                        type: array
                      mixed:
                        description: The two releases that an unfinished one may have left members on.
                        items:
                          type: string
                        type: array
                      phase:
                        description: How far it is.
                        type: string
                      restarts:
                        description: The number of restarts since a member last reached the target.
                        format: int64
                        type: integer
                      snapshot:
                        description: The snapshot.
                        properties:
                          at:
                            description: Since when it is so.
                            format: date-time
                            type: string
                          failures:
                            description: How many of them failed.
                            format: int64
                            type: integer
                          revision:
                            description: "If asked for: the revision that it must have at least. If verified: the one that it has."
                            format: int64
                            type: integer
                          sha256:
                            description: "If verified: its digest."
                            type: string
                          state:
                            description: "`Missing`, `Asked` or `Verified`."
                            type: string
                          tries:
                            description: How many were asked for.
                            format: int64
                            type: integer
                        required:
                        - failures
                        - state
                        - tries
                        type: object
                      started:
                        description: When it began.
                        format: date-time
                        type: string
                      to:
                        description: The release that it goes to.
                        type: string
                      toTemplate:
                        description: The fingerprint of the rest of the template that it goes to.
                        type: string
                      touched:
                        description: Whether it has restarted a member.
                        type: boolean
                      waiting:
                        description: What is waited for.
                        properties:
                          code:
                            description: What, as a word.
                            type: string
                          since:
                            description: Since when.
                            format: date-time
                            type: string
                        required:
                        - code
                        - since
                        type: object
                    required:
                    - attempt
                    - from
                    - members
                    - phase
                    - snapshot
                    - started
                    - to
                    - touched
                    type: object
                  revisions:
                    description: >-
                      What pods of each revision of the StatefulSet are made from, as long as there
                      are any.
                    items:
                      description: What the pods of one revision of the StatefulSet are made from.
                      properties:
                        name:
                          description: "The revision: the label `controller-revision-hash` of the pods."
                          type: string
                        template:
                          description: The fingerprint of what else was asked for; empty if it is not known.
                          type: string
                        version:
                          description: The release of etcd.
                          type: string
                      required:
                      - name
                      - template
                      - version
                      type: object
                    type: array
                  snapshot:
                    description: The snapshot that makes it safe.
                    properties:
                      name:
                        description: Its name in the store.
                        type: string
                      revision:
                        description: The last revision in it.
                        format: int64
                        type: integer
                      sha256:
                        description: Its digest, in hexadecimal.
                        type: string
                      size:
                        description: Its size in the store, bytes.
                        format: int64
                        type: integer
                      taskName:
                        description: The `EtcdOpsTask` that took it.
                        type: string
                      verifiedAt:
                        description: When it was found to be whole and new enough.
                        format: date-time
                        type: string
                    type: object
                  startedAt:
                    description: When it began.
                    format: date-time
                    type: string
                  to:
                    description: The release that it goes to.
                    type: string
                  waitingSince:
                    description: Since when it waits, if it does.
                    format: date-time
                    type: string
                  waitingUntil:
                    description: Until when that is no wonder; nothing if only a person ends it.
                    format: date-time
                    type: string
                type: object
            type: object
        required:
        - spec
        type: object
        x-kubernetes-validations:
        - message: >-
            additionalAdvertisePeerURLs member names must start with the Etcd resource name
            followed by a dash
          rule: "!(has(self.spec.etcd.additionalAdvertisePeerURLs)) || self.spec.etcd.additionalAdvertisePeerURLs.all(m, m.memberName.startsWith((has(self.spec.memberNamePrefix) ? self.spec.memberNamePrefix + '-' : '') + self.metadata.name + '-'))"
        - message: additionalAdvertisePeerURLs member name index must be less than replicas
          rule: "!(has(self.spec.etcd.additionalAdvertisePeerURLs)) || self.spec.etcd.additionalAdvertisePeerURLs.all(m, int(m.memberName.substring(m.memberName.lastIndexOf('-') + 1)) < self.spec.replicas)"
        - message: >-
            additionalAdvertisedURLs.peerURLs member names must start with the Etcd
            resource name followed by a dash
          rule: "!(has(self.spec.etcd.additionalAdvertisedURLs) && has(self.spec.etcd.additionalAdvertisedURLs.peerURLs)) || self.spec.etcd.additionalAdvertisedURLs.peerURLs.members.all(m, m.name.startsWith((has(self.spec.memberNamePrefix) ? self.spec.memberNamePrefix + '-' : '') + self.metadata.name + '-'))"
        - message: additionalAdvertisedURLs.peerURLs member name index must be less than replicas
          rule: "!(has(self.spec.etcd.additionalAdvertisedURLs) && has(self.spec.etcd.additionalAdvertisedURLs.peerURLs)) || self.spec.etcd.additionalAdvertisedURLs.peerURLs.members.all(m, int(m.name.substring(m.name.lastIndexOf('-') + 1)) < self.spec.replicas)"
        - message: >-
            additionalAdvertisedURLs.clientURLs member names must start with the Etcd
            resource name followed by a dash
          rule: "!(has(self.spec.etcd.additionalAdvertisedURLs) && has(self.spec.etcd.additionalAdvertisedURLs.clientURLs)) || self.spec.etcd.additionalAdvertisedURLs.clientURLs.members.all(m, m.name.startsWith((has(self.spec.memberNamePrefix) ? self.spec.memberNamePrefix + '-' : '') + self.metadata.name + '-'))"
        - message: additionalAdvertisedURLs.clientURLs member name index must be less than replicas
          rule: "!(has(self.spec.etcd.additionalAdvertisedURLs) && has(self.spec.etcd.additionalAdvertisedURLs.clientURLs)) || self.spec.etcd.additionalAdvertisedURLs.clientURLs.members.all(m, int(m.name.substring(m.name.lastIndexOf('-') + 1)) < self.spec.replicas)"
        - message: >-
            etcd.spec.etcd.bootstrapWithExistingCluster.members cannot be modified while
            the bootstrap is in progress
          rule: "!has(self.spec.etcd.bootstrapWithExistingCluster) || !has(oldSelf.spec.etcd.bootstrapWithExistingCluster) || self.spec.etcd.bootstrapWithExistingCluster.members == oldSelf.spec.etcd.bootstrapWithExistingCluster.members || !has(self.status) || !has(self.status.conditions) || !self.status.conditions.exists(c, c.type == 'BootstrappedWithExistingCluster' && c.status == 'False')"
        - message: >-
            etcd.spec.etcd.bootstrapWithExistingCluster.clientEndpoints cannot be modified
            while the bootstrap is in progress
          rule: "!has(self.spec.etcd.bootstrapWithExistingCluster) || !has(oldSelf.spec.etcd.bootstrapWithExistingCluster) || self.spec.etcd.bootstrapWithExistingCluster.clientEndpoints == oldSelf.spec.etcd.bootstrapWithExistingCluster.clientEndpoints || !has(self.status) || !has(self.status.conditions) || !self.status.conditions.exists(c, c.type == 'BootstrappedWithExistingCluster' && c.status == 'False')"
        - message: bootstrapWithExistingCluster.members[*].name must be unique
          rule: "!has(self.spec.etcd.bootstrapWithExistingCluster) || self.spec.etcd.bootstrapWithExistingCluster.members.all(m, self.spec.etcd.bootstrapWithExistingCluster.members.exists_one(other, other.name == m.name))"
        - message: >-
            bootstrapWithExistingCluster.members[*].name must not collide with a target
            member (must not start with the target Etcd's member-name prefix)
          rule: "!has(self.spec.etcd.bootstrapWithExistingCluster) || !self.spec.etcd.bootstrapWithExistingCluster.members.exists(m, m.name.startsWith((has(self.spec.memberNamePrefix) ? self.spec.memberNamePrefix + '-' : '') + self.metadata.name + '-'))"
        - message: Cannot scale out while a scale-in or bootstrap members removal is in progress.
          rule: >-
            oldSelf.spec.replicas == 0 || self.spec.replicas <= oldSelf.spec.replicas ||
            !has(self.status) || !has(self.status.conditions) ||
            !self.status.conditions.exists(c, c.type == 'ScaleOperationComplete' && c.status == 'False' && c.reason in
            ['ScalingIn', 'BootstrapMembersRemoval'])
        - message: >-
            Cannot scale in while a scale-out or bootstrap members removal operation is in
            progress.
          rule: >-
            self.spec.replicas == 0 || self.spec.replicas >= oldSelf.spec.replicas ||
            !has(self.status) || !has(self.status.conditions) || !self.status.conditions.exists(c,
            c.type == 'ScaleOperationComplete' && c.status == 'False' && c.reason in
            ['ScalingOut', 'BootstrapMembersRemoval'])
        - message: >-
            Cannot scale to 0 replicas while a scale-in or bootstrap members removal is in
            progress.
          rule: >-
            self.spec.replicas > 0 || oldSelf.spec.replicas == 0 || !has(self.status) ||
            !has(self.status.conditions) || !self.status.conditions.exists(c, c.type ==
            'ScaleOperationComplete' && c.status == 'False' && c.reason in ['ScalingIn',
            'BootstrapMembersRemoval'])
        - message: Cannot remove bootstrap members while scale-in or scale-out is in progress.
          rule: "!has(self.spec.etcd.bootstrapWithExistingCluster) || !has(oldSelf.spec.etcd.bootstrapWithExistingCluster) || self.spec.etcd.bootstrapWithExistingCluster.members == oldSelf.spec.etcd.bootstrapWithExistingCluster.members || !has(self.status) || !has(self.status.conditions) || !self.status.conditions.exists(c, c.type == 'ScaleOperationComplete' && c.status == 'False' && c.reason in ['ScalingIn', 'ScalingOut'])"
        - message: >-
            Cannot unset bootstrapWithExistingCluster while scale-in or scale-out is in
            progress.
          rule: >-
            has(self.spec.etcd.bootstrapWithExistingCluster) ||
            !has(oldSelf.spec.etcd.bootstrapWithExistingCluster) || !has(self.status) || !has(self.status.conditions) ||
            !self.status.conditions.exists(c, c.type == 'ScaleOperationComplete' && c.status
            == 'False' && c.reason in ['ScalingIn', 'ScalingOut'])
    served: true
    storage: true
    subresources:
      scale:
        labelSelectorPath: .status.selector
        specReplicasPath: .spec.replicas
        statusReplicasPath: .status.replicas
      status: {}
---
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata:
  name: etcdcopybackupstasks.druid.gardener.cloud
spec:
  group: druid.gardener.cloud
  names:
    kind: EtcdCopyBackupsTask
    plural: etcdcopybackupstasks
    singular: etcdcopybackupstask
  scope: Namespaced
  versions:
  - additionalPrinterColumns:
    - jsonPath: .metadata.creationTimestamp
      name: Age
      type: date
    name: v1alpha1
    schema:
      openAPIV3Schema:
        description: Copies the backups of an etcd cluster from one store to another.
        properties:
          apiVersion:
            type: string
          kind:
            type: string
          metadata:
            type: object
          spec:
            description: What is to be copied, and where to.
            properties:
              maxBackupAge:
                description: Copy only backups that are at most so many days old.
                format: int32
                minimum: 0.0
                type: integer
              maxBackups:
                description: Copy only so many of the newest full snapshots, with their deltas.
                format: int32
                minimum: 0.0
                type: integer
              podLabels:
                additionalProperties:
                  type: string
                description: Labels of the pod that copies.
                type: object
              sourceStore:
                description: From where.
                properties:
                  container:
                    description: The bucket, or its like.
                    maxLength: 63
                    pattern: ^[a-zA-Z0-9][a-zA-Z0-9._-]{1,61}[a-zA-Z0-9]$
                    type: string
                  endpointOverride:
                    description: The address of the object store, if it is not the provider's own.
                    type: string
                    x-kubernetes-validations:
                    - message: endpoint override must be a valid URL.
                      rule: isURL(self)
                  prefix:
                    description: What the names of all backups begin with.
                    type: string
                  provider:
                    description: S3, ABS, GCS, Swift, OSS, ECS, OCS or Local, or another name of one of them.
                    type: string
                  secretRef:
                    description: The credentials.
                    properties:
                      name:
                        description: Its name.
                        type: string
                      namespace:
                        description: Ignored.
                        type: string
                    type: object
                    x-kubernetes-map-type: atomic
                required:
                - prefix
                type: object
              targetStore:
                description: To where.
                properties:
                  container:
                    description: The bucket, or its like.
                    maxLength: 63
                    pattern: ^[a-zA-Z0-9][a-zA-Z0-9._-]{1,61}[a-zA-Z0-9]$
                    type: string
                  endpointOverride:
                    description: The address of the object store, if it is not the provider's own.
                    type: string
                    x-kubernetes-validations:
                    - message: endpoint override must be a valid URL.
                      rule: isURL(self)
                  prefix:
                    description: What the names of all backups begin with.
                    type: string
                  provider:
                    description: S3, ABS, GCS, Swift, OSS, ECS, OCS or Local, or another name of one of them.
                    type: string
                  secretRef:
                    description: The credentials.
                    properties:
                      name:
                        description: Its name.
                        type: string
                      namespace:
                        description: Ignored.
                        type: string
                    type: object
                    x-kubernetes-map-type: atomic
                required:
                - prefix
                type: object
              waitForFinalSnapshot:
                description: Whether to wait until the source has a final snapshot.
                properties:
                  enabled:
                    description: Whether to.
                    type: boolean
                  timeout:
                    description: How long at most; without it, or with 0, for ever.
                    pattern: ^(0|([0-9]+(\.[0-9]+)?(ns|us|µs|ms|s|m|h))+)$
                    type: string
                required:
                - enabled
                type: object
            required:
            - sourceStore
            - targetStore
            type: object
          status:
            description: How far it is.
            properties:
              conditions:
                description: "`Succeeded` and `Failed`."
                items:
                  description: One thing that is the case, is not, or is not known.
                  properties:
                    lastTransitionTime:
                      description: When the status last changed.
                      format: date-time
                      type: string
                    lastUpdateTime:
                      description: When it was last looked at.
                      format: date-time
                      type: string
                    message:
                      description: Why, as a sentence.
                      type: string
                    reason:
                      description: Why, as a word.
                      type: string
                    status:
                      description: "`True`, `False` or `Unknown`."
                      type: string
                    type:
                      description: What it is about.
                      type: string
                  required:
                  - lastTransitionTime
                  - lastUpdateTime
                  - message
                  - reason
                  - status
                  - type
                  type: object
                type: array
              lastError:
                description: What went wrong last.
                type: string
              observedGeneration:
                description: The generation of the task that this is about.
                format: int64
                type: integer
            type: object
        required:
        - spec
        type: object
    served: true
    storage: true
    subresources:
      status: {}
---
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata:
  name: etcdopstasks.druid.gardener.cloud
spec:
  group: druid.gardener.cloud
  names:
    kind: EtcdOpsTask
    plural: etcdopstasks
    shortNames:
    - eot
    singular: etcdopstask
  scope: Namespaced
  versions:
  - additionalPrinterColumns:
    - jsonPath: .status.state
      name: State
      type: string
    - jsonPath: .spec.etcdName
      name: Etcd
      type: string
    - jsonPath: .metadata.creationTimestamp
      name: Age
      type: date
    - jsonPath: .status.lastOperation.type
      name: Phase
      priority: 1
      type: string
    - jsonPath: .spec.ttlSecondsAfterFinished
      name: TTL
      priority: 1
      type: integer
    name: v1alpha1
    schema:
      openAPIV3Schema:
        description: One operation on an etcd cluster, done once.
        properties:
          apiVersion:
            type: string
          kind:
            type: string
          metadata:
            type: object
          spec:
            description: What is to be done, and to whom.
            properties:
              config:
                description: The operation.
                maxProperties: 1
                minProperties: 1
                properties:
                  onDemandMaintenance:
                    description: Compact the history, defragment the members.
                    properties:
                      compactionAge:
                        description: "How far to forget: up to the newest revision that was backed up at least this long ago."
                        pattern: ^([0-9]+(\.[0-9]+)?(ns|us|µs|ms|s|m|h))+$
                        type: string
                      compactionRevision:
                        description: "How far to forget: up to this revision. The backups must cover it."
                        format: int64
                        minimum: 1.0
                        type: integer
                      etcdCompaction:
                        description: |-
                          Forget the history: up to the newest revision that the backups cover, or without backups the
                          present one, if nothing else says how far.
                        type: boolean
                      etcdDefragmentation:
                        description: >-
                          Give back free space, one member after the other, the leader last and as a
                          follower.
                        type: boolean
                      timeoutSeconds:
                        default: 900
                        description: How long all of it may take, in seconds.
                        format: int32
                        minimum: 10.0
                        type: integer
                    type: object
                    x-kubernetes-validations:
                    - message: etcdCompaction or etcdDefragmentation must be true
                      rule: >-
                        (has(self.etcdCompaction) && self.etcdCompaction) ||
                        (has(self.etcdDefragmentation) && self.etcdDefragmentation)
                    - message: compactionRevision and compactionAge need etcdCompaction
                      rule: >-
                        (has(self.etcdCompaction) && self.etcdCompaction) ||
                        !(has(self.compactionRevision) || has(self.compactionAge))
                    - message: compactionRevision and compactionAge exclude each other
                      rule: "!(has(self.compactionRevision) && has(self.compactionAge))"
                  onDemandSnapshot:
                    description: Take a snapshot.
                    properties:
                      isFinal:
                        description: Whether a full snapshot is marked as the last one of this cluster.
                        type: boolean
                      timeoutSecondsDelta:
                        default: 60
                        description: How long a delta snapshot may take, in seconds.
                        format: int32
                        minimum: 10.0
                        type: integer
                      timeoutSecondsFull:
                        default: 900
                        description: How long a full snapshot may take, in seconds.
                        format: int32
                        minimum: 120.0
                        type: integer
                      type:
                        description: "`full` or `delta`."
                        enum:
                        - full
                        - delta
                        type: string
                    required:
                    - type
                    type: object
                    x-kubernetes-validations:
                    - message: isFinal must be false (or omitted) when type is 'delta'
                      rule: "!(self.type == 'delta' && has(self.isFinal) && self.isFinal)"
                  onDemandSnapshotCompaction:
                    description: Make one snapshot of the last full one and its deltas.
                    properties:
                      timeoutSeconds:
                        default: 10800
                        description: How long it may take, in seconds.
                        format: int32
                        minimum: 60.0
                        type: integer
                    type: object
                  recoverFromQuorumLoss:
                    description: Bring back a cluster that has lost its quorum for good.
                    properties:
                      allowDataLoss:
                        description: Go on even if what was written since the last backup may be lost.
                        type: boolean
                      etcdReadyTimeout:
                        default: 300s
                        description: How long the cluster may take to be ready after that.
                        pattern: ^([0-9]+(\.[0-9]+)?(ns|us|µs|ms|s|m|h))+$
                        type: string
                      podReadyTimeout:
                        default: 180s
                        description: How long the pod of the first member may take to run.
                        pattern: ^([0-9]+(\.[0-9]+)?(ns|us|µs|ms|s|m|h))+$
                        type: string
                      removeVolumes:
                        description: |-
                          Give new volumes to the members that join again. Otherwise they keep theirs, with what they had
                          moved aside there; a volume that is lost is replaced in any case.
                        type: boolean
                      scaleDownTimeout:
                        default: 60s
                        description: How long the members may take to stop.
                        pattern: ^([0-9]+(\.[0-9]+)?(ns|us|µs|ms|s|m|h))+$
                        type: string
                    type: object
                type: object
                x-kubernetes-validations:
                - message: config is immutable
                  rule: self == oldSelf
              etcdName:
                description: The Etcd, in the namespace of the task.
                type: string
                x-kubernetes-validations:
                - message: etcdName is immutable
                  rule: self == oldSelf
              ttlSecondsAfterFinished:
                default: 3600
                description: How long the task is kept once it is over, in seconds.
                format: int32
                minimum: 1.0
                type: integer
                x-kubernetes-validations:
                - message: ttlSecondsAfterFinished is immutable
                  rule: self == oldSelf
            required:
            - config
            type: object
          status:
            description: How far it is, and what came of it.
            properties:
              failedAttempts:
                description: How many attempts have failed that were worth another one.
                format: int64
                type: integer
              lastErrors:
                description: The last three errors, the newest last.
                items:
                  description: An error of the last operation.
                  properties:
                    code:
                      description: A stable name of it.
                      type: string
                    description:
                      description: What happened.
                      type: string
                    observedAt:
                      description: When.
                      format: date-time
                      type: string
                  required:
                  - code
                  - description
                  - observedAt
                  type: object
                maxItems: 10
                type: array
              lastOperation:
                description: What was last done.
                properties:
                  description:
                    description: What it is about.
                    type: string
                  lastUpdateTime:
                    description: When this was written.
                    format: date-time
                    type: string
                  runID:
                    description: Joins what was logged of it.
                    type: string
                  state:
                    description: "`InProgress`, `Completed` or `Failed`."
                    enum:
                    - InProgress
                    - Completed
                    - Failed
                    type: string
                  type:
                    description: "`Admit`, `Execution` or `Cleanup`."
                    enum:
                    - Admit
                    - Execution
                    - Cleanup
                    type: string
                required:
                - description
                - lastUpdateTime
                - runID
                - state
                - type
                type: object
              lastTransitionTime:
                description: When the state last changed.
                format: date-time
                type: string
              result:
                description: What came of it.
                properties:
                  backupRevision:
                    description: >-
                      The revision up to which the backup was found to be restorable before anything
                      was changed.
                    format: int64
                    type: integer
                  clearedAlarms:
                    description: The alarms that were cleared.
                    items:
                      type: string
                    type: array
                  compactedRevision:
                    description: The revision up to which the history was forgotten.
                    format: int64
                    type: integer
                  members:
                    description: The members that were defragmented, in the order in which they were.
                    items:
                      description: A member that was defragmented.
                      properties:
                        bytesAfter:
                          description: The size of its database after, bytes.
                          format: int64
                          type: integer
                        bytesBefore:
                          description: The size of its database before, bytes.
                          format: int64
                          type: integer
                        name:
                          description: Its name.
                          type: string
                      required:
                      - bytesAfter
                      - bytesBefore
                      - name
                      type: object
                    type: array
                  possibleLoss:
                    description: What could have been lost, for people.
                    type: string
                  reclaimedBytes:
                    description: How many bytes all members' databases have shrunk by.
                    format: int64
                    type: integer
                  recoveredFrom:
                    description: The member that the cluster was started again from.
                    type: string
                  recoveredRevision:
                    description: The revision that the cluster began again at.
                    format: int64
                    type: integer
                  recoveredWith:
                    description: "What that member was started with: `Member` for its own data, or `Backup`."
                    enum:
                    - Member
                    - Backup
                    type: string
                  snapshot:
                    description: The snapshot that was taken or made.
                    properties:
                      name:
                        description: Its name in the store.
                        type: string
                      revision:
                        description: The last revision in it.
                        format: int64
                        type: integer
                      sha256:
                        description: The digest of what is in the store, in hexadecimal.
                        type: string
                      size:
                        description: Its size in the store, bytes.
                        format: int64
                        type: integer
                      verifiedAt:
                        description: When it was found to be whole.
                        format: date-time
                        type: string
                    required:
                    - name
                    - revision
                    type: object
                type: object
              startedAt:
                description: When it was first in progress.
                format: date-time
                type: string
              state:
                description: "`Pending`, `InProgress`, `Succeeded`, `Failed` or `Rejected`."
                enum:
                - Pending
                - InProgress
                - Succeeded
                - Failed
                - Rejected
                type: string
            type: object
        required:
        - spec
        type: object
    served: true
    storage: true
    subresources:
      status: {}
