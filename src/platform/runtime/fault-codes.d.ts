// The fault codes of `src/`. The compiler merges them with those of the mesh; no file imports this one.
// oxlint-disable-next-line import/no-unassigned-import -- Only a module can add to another module.
import '#mesh/base/mesh-error.ts'

declare module '#mesh/base/mesh-error.ts' {
  interface FaultAreas {
    readonly acme: 'failed'
    /** The codes of the HTTP API's own errors. They appear only in error responses. */
    readonly api:
      | 'bad-request'
      | 'bug'
      | 'certificate-expired'
      | 'certificate-staging'
      | 'conflict'
      | 'dns-provider'
      | 'forbidden'
      | 'host-commands-denied'
      | 'is-manager'
      | 'method-not-allowed'
      | 'no-earlier-release'
      | 'no-effect-yet'
      | 'no-registry'
      | 'not-a-manager'
      | 'not-admitted'
      | 'not-found'
      | 'out-of-sequence'
      | 'outdated-plan'
      | 'overtaken'
      | 'rolled-back'
      | 'receiver-failed'
      | 'task-failed'
      | 'task-not-running'
      | 'too-large'
      | 'unavailable'
      | 'unknown-endpoint'
    readonly backup:
      | 'empty'
      | 'failed'
      /** The target has no room. */
      | 'full'
      /** A connection broke, or a node was lost. It says nothing about the data. */
      | 'interrupted'
      | 'locked'
      | 'no-repository'
      | 'program-missing'
      | 'wrong-password'
    readonly config: 'invalid'
    readonly daemon:
      | 'data-dir-in-use'
      | 'data-dir-unusable'
      | 'engine-in-swarm'
      | 'engine-missing'
      | 'no-snapshot'
      | 'port-taken'
      | 'unsupported-system'
      | 'removed'
      | 'version-skew'
    readonly dev: 'busy' | 'not-started'
    readonly engine:
        /** The request got no response: the engine is down, or blocked on this one container. */
        | 'unreachable'
        | 'no-such-container'
        | 'no-such-command'
        | 'no-free-port'
        /** The image is not on the node, and the registry refused the pull. */
        | 'image-missing'
        /** The image was removed before the container was created. A retry pulls it again. */
        | 'image-pruned'
        /** The image is not on the node, and the registry did not respond. A retry may succeed. */
        | 'registry-silent'
        /** A secret or config is not in this node's catalog. A retry may succeed. */
        | 'data-missing'
        | 'start-failed'
        /** The engine responded with an error. */
        | 'refused'
    readonly image:
      | 'absent'
      | 'damaged'
      | 'no-majority'
      | 'no-majority-space'
      | 'no-space'
      | 'unavailable'
    readonly ingress: 'already-running' | 'invalid-trust' | 'not-started' | 'unknown-user'
    readonly 'proxy-protocol': 'malformed'
    readonly tunnel: 'malformed'
    readonly volume: 'copy-failed'
  }
}
