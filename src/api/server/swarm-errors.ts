// Swarm's statuses and messages, which scripts and clients match. The sources are SwarmKit's
// manager/controlapi and moby's daemon/cluster.

/** The HTTP status and message with which Swarm answers the same mistake. */
export interface SwarmError {
  readonly status: number
  readonly message: string
}

const statusOfCode = {
  InvalidArgument: 400,
  FailedPrecondition: 400,
  AlreadyExists: 409,
  Unknown: 500,
  Unimplemented: 501,
} as const

/** An error of SwarmKit's gRPC API, as the engine passes it on. */
export const rpcError = (code: keyof typeof statusOfCode, description: string): SwarmError => ({
  status: statusOfCode[code],
  message: `rpc error: code = ${code} desc = ${description}`,
})

/** SwarmKit's error `InvalidArgument`, with status 400. It is the most common error. */
export const invalidArgument = (description: string): SwarmError =>
  rpcError('InvalidArgument', description)

/** SwarmKit's error for a request that the state of the cluster forbids. */
export const failedPrecondition = (description: string): SwarmError =>
  rpcError('FailedPrecondition', description)

/** An error that the engine finds before it calls SwarmKit. */
export const engineError = (message: string, status = 400): SwarmError => ({ status, message })

/** The error for a name of a service or a network that `validateServiceName` refuses. */
export function nameError(name: string): SwarmError {
  const isComponent = /^[a-z\d](?:[-\w]*[a-z\d])?$/i.test(name)
  return invalidArgument(
    isComponent
      ? 'name must be 63 characters or fewer'
      : 'name must be valid as a DNS name component',
  )
}

/** The error for a name of a secret or a config that `validateDataName` refuses. */
export const dataNameError = (name: string): SwarmError =>
  invalidArgument(
    name === ''
      ? 'name must be provided'
      : 'invalid name, only 64 [a-zA-Z0-9-_.] characters allowed, and the start and end character must be [a-zA-Z0-9]',
  )

/** The error for a port that `holder` publishes in `mode`. */
export const portInUseError = (
  port: number,
  holder: { readonly id: string; readonly name: string },
  mode: 'ingress' | 'host',
): SwarmError =>
  invalidArgument(
    `port '${port}' is already in use by service '${holder.name}' (${holder.id}) as ${mode === 'host' ? 'a host-published' : 'an ingress'} port`,
  )

/**
 * Gives Swarm's error for a field's value. It returns null for a value that Swarm accepts, or
 * refuses only in the words of Go's parser.
 */
type FieldRule = (value: unknown, field: string) => SwarmError | null

const ifNumber =
  (
    isRefused: (value: number) => boolean,
    text: (value: number, field: string) => string,
  ): FieldRule =>
  (value, field) =>
    typeof value === 'number' && isRefused(value) ? invalidArgument(text(value, field)) : null

const ifNegative = (text: (field: string) => string): FieldRule =>
  ifNumber(
    (value) => value < 0,
    (_, field) => text(field),
  )

const ifText =
  (text: (value: string) => string, ...accepted: string[]): FieldRule =>
  (value = '') =>
    typeof value === 'string' && !accepted.includes(value.toLowerCase())
      ? engineError(text(value))
      : null

const ifEmpty =
  (error: SwarmError): FieldRule =>
  (value) =>
    value === undefined || value === '' ? error : null

const ifObject =
  (error: SwarmError): FieldRule =>
  (value) =>
    typeof value === 'object' && !Array.isArray(value) ? error : null

const quote = (text: string): string => JSON.stringify(text)

/** Formats a number of CPUs below 1 as Go's `%g` does. */
const formatCpus = (cpus: number): string =>
  Math.abs(cpus) >= 1e-4 ? String(cpus) : cpus.toExponential().replace(/e-(\d)$/, 'e-0$1')

const imageRule: FieldRule = (value = '') => {
  if (typeof value !== 'string') return null
  const problem =
    value === ''
      ? 'image reference must be provided'
      : `${quote(value)} is not a valid repository/tag`
  return invalidArgument(`ContainerSpec: ${problem}`)
}

const mountsRule: FieldRule = (value) => {
  if (!Array.isArray(value)) return null
  const targets = value.map((mount: { readonly Target?: string }) => mount.Target)
  const repeated = targets.find((target, at) => targets.indexOf(target) < at)
  if (repeated === undefined) return null
  return invalidArgument(`ContainerSpec: duplicate mount point: ${repeated}`)
}

const configRule: FieldRule = (value) => {
  if (typeof value !== 'object' || value === null) return null
  const problem =
    'File' in value
      ? 'cannot specify both File and Runtime'
      : 'either File or Runtime should be set'
  return engineError(`invalid Config: ${problem}`)
}

const referenceRules = (kind: string, list: string): [RegExp, FieldRule][] => [
  [
    new RegExp(`\\.${list}\\.\\d+\\.\\w+(?:ID|Name)$`),
    ifEmpty(invalidArgument(`malformed ${kind} reference`)),
  ],
  [
    new RegExp(`\\.${list}\\.\\d+\\.File$`),
    ifEmpty(invalidArgument(`malformed ${kind} reference, no target provided`)),
  ],
  [
    new RegExp(`\\.${list}\\.\\d+\\.File\\.Name$`),
    ifEmpty(invalidArgument(`malformed file ${kind} reference, invalid target file name provided`)),
  ],
]

const fieldRules: readonly (readonly [path: RegExp, rule: FieldRule])[] = [
  [
    /^TaskTemplate(?:\.ContainerSpec)?$/,
    ifEmpty(engineError('mismatched Runtime and *Spec fields')),
  ],
  [/\.Runtime$/, ifText(() => 'unsupported runtime', 'plugin')],
  [/\.ContainerSpec\.Image$/, imageRule],
  [
    /\.NanoCPUs$/,
    ifNumber(
      (value) => value < 1e6,
      (value) => `invalid cpu value ${formatCpus(value / 1e9)}: Must be at least 0.001`,
    ),
  ],
  [
    /\.MemoryBytes$/,
    ifNumber(
      (value) => value < 4 * 1024 * 1024,
      (value) => `invalid memory value ${value}: Must be at least 4MiB`,
    ),
  ],
  [/\.RestartPolicy\.Condition$/, ifText((value) => `invalid RestartCondition: ${quote(value)}`)],
  [
    /\.RestartPolicy\.(?:Delay|Window)$/,
    ifNegative((field) => `TaskSpec: restart-${field.toLowerCase()} cannot be negative`),
  ],
  [
    /^UpdateConfig\.(?:Delay|Monitor)$/,
    ifNegative((field) => `TaskSpec: update-${field.toLowerCase()} cannot be negative`),
  ],
  [
    /^UpdateConfig\.MaxFailureRatio$/,
    ifNumber(
      () => true,
      () => 'TaskSpec: update-maxfailureratio cannot be less than 0 or bigger than 1',
    ),
  ],
  [/Config\.FailureAction$/, ifText((value) => `unrecognized update failure action ${value}`)],
  [/Config\.Order$/, ifText((value) => `unrecognized update order ${value}`)],
  [/^EndpointSpec\.Mode$/, ifText((value) => `invalid resolution mode: ${quote(value)}`)],
  [/^Mode$/, ifObject(engineError('must specify only one service mode'))],
  [/\.Mounts$/, mountsRule],
  [/\.Mounts\.\d+\.Type$/, ifText((value) => `invalid MountType: ${quote(value)}`, 'cluster')],
  [/\.Propagation$/, ifText((value) => `invalid MountPropagation: ${quote(value)}`)],
  [
    /\.Healthcheck\.Retries$/,
    ifNegative(() => 'ContainerSpec: Retries in HealthConfig cannot be negative'),
  ],
  [
    /\.Healthcheck\.\w+$/,
    ifNumber(
      (value) => value < 1e6,
      (_, field) => `ContainerSpec: ${field} in HealthConfig cannot be less than 1ms`,
    ),
  ],
  ...referenceRules('secret', 'Secrets'),
  ...referenceRules('config', 'Configs'),
  [/\.Configs\.\d+$/, configRule],
  [/^Role$/, ifText((value) => `invalid Role: ${quote(value)}`)],
  [/^Availability$/, ifText((value) => `invalid Availability: ${quote(value)}`)],
  [
    /^CAConfig\.NodeCertExpiry$/,
    ifNumber(
      () => true,
      () => 'minimum certificate expiry time is: 1h0m0s',
    ),
  ],
  [
    /^Dispatcher\.HeartbeatPeriod$/,
    ifNegative(() => 'heartbeat time period cannot be a negative duration'),
  ],
]

/** Returns Swarm's error for a field of `input` that a schema has refused, or null if it has none. */
export function fieldError(
  subject: string,
  path: readonly PropertyKey[],
  input: unknown,
): SwarmError | null {
  const text = path.map(String).join('.')
  if (subject === 'swarm spec' && text === 'Name') {
    return engineError('swarm spec must be named "default"')
  }
  const rule = fieldRules.find(([pattern]) => pattern.test(text))?.[1]
  const value = path.reduce(
    (outer, key) => (outer as Record<PropertyKey, unknown> | undefined)?.[key],
    input,
  )
  return rule?.(value, String(path.at(-1))) ?? null
}
