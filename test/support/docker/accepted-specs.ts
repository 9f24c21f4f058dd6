// Unusual service specs that Swarm accepts. The API's tests and the comparison with Swarm share them.

/** A part of a service spec, and the warning that meshd gives for it, if any. */
export interface AcceptedSpec {
  readonly service?: object
  readonly task?: object
  readonly container?: object
  readonly warning?: RegExp
}

const yearNs = 365 * 86_400e9

/** The cases by description. */
export const acceptedSpecs: Readonly<Record<string, AcceptedSpec>> = {
  'a rollback that is to be rolled back': {
    service: { RollbackConfig: { FailureAction: 'rollback' } },
  },
  'empty strings for enums': {
    service: { UpdateConfig: { Order: '', FailureAction: '' }, EndpointSpec: { Mode: '' } },
    task: { RestartPolicy: { Condition: '' }, Runtime: '' },
    container: { Isolation: '', Privileges: { Seccomp: { Mode: '' }, AppArmor: { Mode: '' } } },
  },
  'choices in upper case': {
    service: {
      EndpointSpec: { Ports: [{ TargetPort: 53, Protocol: 'UDP', PublishMode: 'HOST' }] },
    },
    container: {
      Mounts: [
        { Type: 'BIND', Source: '/a', Target: '/b', BindOptions: { Propagation: 'RSLAVE' } },
      ],
    },
  },
  'unknown choices': {
    service: {
      EndpointSpec: { Ports: [{ TargetPort: 80, Protocol: 'http', PublishMode: 'overlay' }] },
    },
    container: { Isolation: 'other', Privileges: { Seccomp: { Mode: 'other' } } },
    warning: /Ports\.0\.Protocol is read as tcp, because it is not one of tcp, udp, sctp/,
  },
  'unknown fields': {
    service: { version: 7 },
    task: { Resources: { Reservation: { MemoryBytes: 1e8 } } },
    warning: /field TaskTemplate\.Resources\.Reservation is ignored\n.* field version is ignored$/,
  },
  'fields named like those of every object': {
    service: { constructor: 1, toString: {} },
    warning: /field constructor is ignored/,
  },
  'null in maps and lists': {
    service: { Labels: { a: null } },
    task: { Placement: { Preferences: [null], Platforms: [null] } },
    container: { Args: [null], Sysctls: { a: null } },
  },
  'an empty variable': { container: { Env: [''] }, warning: /empty entry of Env is ignored/ },
  'empty options of another type of mount': {
    container: { Mounts: [{ Type: 'bind', Source: '/a', Target: '/b', VolumeOptions: {} }] },
  },
  'a named resource': {
    task: {
      Resources: {
        Reservations: { GenericResources: [{ NamedResourceSpec: { Kind: 'gpu', Value: 'a' } }] },
      },
    },
    warning: /named resource gpu=a is ignored/,
  },
  'credentials in the spec itself': {
    container: { PullOptions: { RegistryAuth: 'x' } },
    warning: /PullOptions is ignored, because credentials belong in the header/,
  },
  'labels without a name': { service: { Labels: { '': '' } }, container: { Labels: { '': '' } } },
  'the gateway in the hosts file': { container: { Hosts: ['host-gateway host.docker.internal'] } },
  'a hosts entry without an address': {
    container: { Hosts: [' db'] },
    warning: /" db" is ignored/,
  },
  'a spread over node ids': {
    task: { Placement: { Preferences: [{ Spread: { SpreadDescriptor: 'node.id' } }] } },
    warning: /spread=node.id is ignored/,
  },
  'conditions and pipelines in a template': {
    container: { Env: ['A={{if eq .Task.Slot "1"}}a{{else}}{{.Task.Slot | printf "b%s"}}{{end}}'] },
  },
  'generic resources': {
    task: {
      Resources: {
        Reservations: { GenericResources: [{ DiscreteResourceSpec: { Kind: 'gpu', Value: 1 } }] },
      },
    },
  },
  'durations and limits beyond 53 bits': {
    task: { RestartPolicy: { Window: yearNs } },
    container: {
      Healthcheck: { Interval: 100 * yearNs },
      Ulimits: [{ Name: 'memlock', Soft: 9e18, Hard: 9e18 }],
    },
  },
  'a health check without CMD': {
    container: { Healthcheck: { Test: ['curl', 'x'] } },
    warning: /health check is ignored/,
  },
  'a mount without a type': {
    container: { Mounts: [{ Source: '/a', Target: '/b', Consistency: 'x' }] },
  },
  "a tmpfs with Go's sticky bit": {
    container: {
      Mounts: [{ Type: 'tmpfs', Target: '/b', TmpfsOptions: { Mode: 2 ** 20 + 0o777 } }],
    },
  },
  'log options without a driver': { task: { LogDriver: { Options: { 'max-size': '1m' } } } },
  'mounts for Windows': {
    container: {
      Mounts: [
        { Type: 'npipe', Source: '\\\\.\\pipe\\a', Target: '\\\\.\\pipe\\a' },
        { Type: 'bind', Source: 'C:\\a', Target: 'C:\\b' },
      ],
    },
    warning: /mounts need Windows/,
  },
  'isolation for Windows': {
    container: { Isolation: 'hyperv' },
    warning: /isolation needs Windows/,
  },
  'credentials for Windows': {
    container: { Privileges: { CredentialSpec: { File: 'a.json' } } },
    warning: /CredentialSpec is ignored/,
  },
  'a job with a rollback config': {
    service: { Mode: { GlobalJob: {} }, RollbackConfig: { Parallelism: 2 } },
  },
}

/** Builds the whole spec of a case. No node satisfies its constraint, unless the case replaces it. */
export const acceptedSpecOf = (
  Name: string,
  { service, task, container }: AcceptedSpec,
): object => ({
  Name,
  Mode: { Replicated: { Replicas: 0 } },
  TaskTemplate: {
    ContainerSpec: { Image: 'busybox:latest', ...container },
    Placement: { Constraints: ['node.labels.absent==1'] },
    ...task,
  },
  ...service,
})
