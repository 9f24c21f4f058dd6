// The form in which Swarm returns a spec. It passes each spec through its Go types, which fill in
// some fields and leave out empty ones (moby's api/types/swarm and daemon/cluster/convert).
import { canonicalIp } from '#mesh/base/ip-address.ts'
import { isJsonObject } from '#mesh/base/json.ts'

/**
 * Converts a submitted value to the value that Swarm shows for it. Undefined leaves the field out.
 */
type Form = (value: unknown) => unknown

/** Go's `omitempty`, which is the form of every field that a `struct` does not list. */
const omitEmpty: Form = (value) =>
  !value || (typeof value === 'object' && Object.keys(value).length === 0) ? undefined : value

/** The form of a Go pointer field: it keeps a zero value, and leaves out only an absent value. */
const pointer: Form = (value) => value ?? undefined

const orElse =
  (fallback: unknown, form: Form = omitEmpty): Form =>
  (value) =>
    form(value) ?? fallback

const struct =
  (fields: Readonly<Record<string, Form>> = {}): Form =>
  (value) => {
    if (!isJsonObject(value)) return undefined
    const shown: Record<string, unknown> = {}
    const show = (name: string): void => {
      const field = (fields[name] ?? omitEmpty)(value[name])
      if (field !== undefined) shown[name] = field
    }
    for (const name in value) show(name)
    for (const name in fields) if (!(name in value)) show(name)
    return shown
  }

const list =
  (form: Form): Form =>
  (value) =>
    Array.isArray(value) ? omitEmpty(value.flatMap((item) => form(item) ?? [])) : undefined

const text = orElse('')
const number = orElse(0)
const flag = orElse(false)

/** From Docker 29 on, clients parse an address, and write it back in canonical form. */
const address: Form = (value) => (typeof value === 'string' && canonicalIp(value)) || value

const bindOptions: Form = (value) => {
  const isNonRecursive = isJsonObject(value) && value['NonRecursive'] === true
  return omitEmpty(struct(isNonRecursive ? { Propagation: orElse('rprivate') } : {})(value))
}

const file = struct({ Name: text, UID: text, GID: text, Mode: number })
const profile = struct({ Mode: orElse('default') })

const container = struct({
  Privileges: struct({
    CredentialSpec: orElse(null, struct({ Config: text, File: text, Registry: text })),
    SELinuxContext: orElse(
      null,
      struct({ Disable: flag, User: text, Role: text, Type: text, Level: text }),
    ),
    Seccomp: profile,
    AppArmor: profile,
    NoNewPrivileges: flag,
  }),
  Init: pointer,
  Mounts: list(
    struct({
      Type: orElse('bind'),
      BindOptions: bindOptions,
      VolumeOptions: struct({ DriverConfig: struct() }),
      TmpfsOptions: struct(),
    }),
  ),
  StopGracePeriod: pointer,
  Healthcheck: struct(),
  DNSConfig: struct({ Nameservers: list(address) }),
  Secrets: list(struct({ File: file })),
  Configs: list(struct({ File: file, Runtime: struct() })),
  Isolation: orElse('default'),
  Ulimits: list(struct({ Soft: number, Hard: number })),
})

const preference: Form = (value) =>
  omitEmpty(struct({ Spread: struct({ SpreadDescriptor: text }) })(value))

const task = struct({
  ContainerSpec: container,
  Resources: struct({
    Limits: struct(),
    Reservations: struct({
      GenericResources: list(
        struct({ DiscreteResourceSpec: struct(), NamedResourceSpec: struct() }),
      ),
    }),
    SwapBytes: pointer,
    MemorySwappiness: pointer,
  }),
  RestartPolicy: struct({
    Condition: orElse('any'),
    Delay: pointer,
    MaxAttempts: number,
    Window: pointer,
  }),
  Placement: struct({ Preferences: list(preference), Platforms: list(struct()) }),
  Networks: list(struct()),
  LogDriver: struct(),
  ForceUpdate: number,
})

const rollout = struct({
  Parallelism: number,
  FailureAction: orElse('pause'),
  MaxFailureRatio: number,
  Order: orElse('stop-first'),
})

const ports = list(struct({ Protocol: orElse('tcp'), PublishMode: orElse('ingress') }))
const endpointSpec = struct({ Mode: orElse('vip'), Ports: ports })
const endpoint = struct({ Spec: orElse({}, endpointSpec), Ports: ports })

const service = struct({
  Labels: orElse({}),
  TaskTemplate: task,
  UpdateConfig: rollout,
  RollbackConfig: rollout,
  EndpointSpec: endpointSpec,
})

const node = struct({
  Spec: struct({ Labels: orElse({}) }),
  Description: struct({ Engine: struct({ EngineVersion: pointer }) }),
})

const taskStatus = struct({
  ContainerStatus: struct({ ContainerID: text, PID: number, ExitCode: number }),
  PortStatus: orElse({}, struct({ Ports: ports })),
})

type FormKind = 'task' | 'taskStatus' | 'service' | 'endpoint' | 'node'

const forms: Readonly<Record<FormKind, Form>> = { task, taskStatus, service, endpoint, node }

/**
 * Returns a spec, a node, a task's status or a service's endpoint as Swarm shows it. The result means the same. Unlike a
 * stored spec, it has null for an absent `CredentialSpec` or `SELinuxContext`.
 */
export const inSwarmForm = <Spec extends object>(kind: FormKind, spec: Spec): Spec =>
  forms[kind](spec) as Spec
