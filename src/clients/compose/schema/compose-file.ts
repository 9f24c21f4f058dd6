// The keys of a Compose file (Compose Specification). `docs/reference/compose.md` lists what happens to each.
import type { JsonObject } from '#mesh/base/json.ts'
import { reject } from '../syntax/diagnostics.ts'
import { resolvePath } from '#model/formats/posix-path.ts'
import { formatDuration } from '#model/formats/units.ts'
import { build, buildRemedy } from './build.ts'
import {
  anything,
  byteSize,
  choice,
  count,
  decimal,
  duration,
  environment,
  flag,
  integer,
  pairs,
  path,
  scalarText,
  text,
  textOrTexts,
  texts,
} from './scalars.ts'
import {
  dictionary,
  ignored,
  keepingZero,
  listOf,
  struct,
  type FullShape,
  type Shape,
  type ShapeValue,
} from './shape.ts'
import {
  attachments,
  command,
  dependencies,
  deviceRequest,
  devices,
  envFiles,
  extraHosts,
  grants,
  healthTest,
  mounts,
  ports,
  ulimits,
  withShortForm,
} from './short-forms.ts'

const period: Shape<number> = {
  ...duration,
  print: (ns) => (ns === 0 ? undefined : formatDuration(ns)),
}

const rollout = struct({
  parallelism: keepingZero(count),
  delay: period,
  failure_action: choice('continue', 'pause', 'rollback'),
  monitor: period,
  max_failure_ratio: decimal,
  order: choice('start-first', 'stop-first'),
})

const deploy = struct({
  mode: choice('replicated', 'global', 'replicated-job', 'global-job'),
  replicas: keepingZero(count),
  labels: pairs,
  endpoint_mode: choice('vip', 'dnsrr'),
  update_config: rollout,
  rollback_config: rollout,
  resources: struct({
    limits: struct({ cpus: decimal, memory: byteSize, pids: integer }),
    reservations: struct({
      cpus: decimal,
      memory: byteSize,
      generic_resources: listOf(
        struct({ discrete_resource_spec: struct({ kind: text, value: count }) }),
      ),
      devices: listOf(deviceRequest),
    }),
  }),
  restart_policy: struct({
    condition: choice('none', 'on-failure', 'any'),
    delay: duration,
    max_attempts: keepingZero(count),
    window: duration,
  }),
  placement: struct({
    constraints: texts,
    preferences: listOf(struct({ spread: text })),
    max_replicas_per_node: count,
  }),
})

const loggingKeys = struct({ driver: text, options: pairs })

/**
 * The shape of the key `logging`. A later file with another driver replaces it whole, because the
 * options of one driver do not apply to another.
 */
const logging: typeof loggingKeys = {
  ...loggingKeys,
  merge: (earlier, later, scope) =>
    earlier.driver && later.driver && earlier.driver !== later.driver
      ? later
      : loggingKeys.merge(earlier, later, scope),
}

const paths = listOf(path, { allowsSingle: true })
const scalarTexts = listOf(scalarText)

const noField = 'a service has no such setting'
const useCpus = 'use deploy.resources.limits.cpus'
const localOnly = 'it applies only to Compose on one machine'

/** The keys of a service. */
export const serviceFields = {
  cap_add: texts,
  cap_drop: texts,
  command,
  configs: grants(''),
  container_name: text,
  cpus: decimal,
  depends_on: dependencies,
  deploy,
  devices,
  dns: textOrTexts,
  dns_opt: texts,
  dns_search: textOrTexts,
  entrypoint: command,
  env_file: envFiles,
  environment,
  expose: scalarTexts,
  extends: withShortForm(struct({ service: text, file: path }), (service) => ({ service })),
  extra_hosts: extraHosts,
  gpus: listOf(deviceRequest, { allowsSingle: true }),
  group_add: scalarTexts,
  healthcheck: struct({
    test: healthTest,
    interval: duration,
    timeout: duration,
    retries: keepingZero(count),
    start_period: duration,
    start_interval: duration,
    disable: flag,
  }),
  hostname: text,
  image: text,
  init: keepingZero(flag),
  isolation: text,
  label_file: paths,
  labels: pairs,
  logging,
  mem_limit: byteSize,
  mem_reservation: byteSize,
  mem_swappiness: byteSize,
  memswap_limit: byteSize,
  networks: attachments,
  oom_score_adj: integer,
  pids_limit: integer,
  platform: text,
  ports,
  privileged: flag,
  profiles: texts,
  read_only: flag,
  restart: text,
  scale: keepingZero(count),
  secrets: grants('/run/secrets'),
  security_opt: texts,
  shm_size: byteSize,
  stdin_open: flag,
  stop_grace_period: duration,
  stop_signal: text,
  sysctls: pairs,
  tmpfs: listOf(text, { allowsSingle: true, keyOf: (entry) => entry.split(':')[0] ?? '' }),
  tty: flag,
  ulimits,
  user: text,
  volumes: mounts,
  working_dir: text,

  // `stack/isolation.ts` honours or refuses these.
  cgroup: text,
  cgroup_parent: text,
  cgroupns_mode: text,
  device_cgroup_rules: texts,
  ipc: text,
  models: anything,
  network_mode: text,
  pid: text,
  post_start: anything,
  pre_start: anything,
  pre_stop: anything,
  provider: anything,
  runtime: text,
  use_api_socket: flag,
  userns_mode: text,
  uts: text,
  volume_driver: text,
  volumes_from: texts,

  annotations: ignored('use labels', pairs),
  attach: ignored(localOnly, keepingZero(flag)),
  blkio_config: ignored(noField, anything),
  build: ignored(buildRemedy, build),
  cpu_count: ignored(useCpus, anything),
  cpu_percent: ignored(useCpus, anything),
  cpu_period: ignored(useCpus, anything),
  cpu_quota: ignored(useCpus, anything),
  cpu_rt_period: ignored(useCpus, anything),
  cpu_rt_runtime: ignored(useCpus, anything),
  cpu_shares: ignored(useCpus, anything),
  cpuset: ignored(useCpus, anything),
  credential_spec: ignored('it applies only to Windows', anything),
  develop: ignored(localOnly, anything),
  domainname: ignored('use hostname', text),
  external_links: ignored('use an external network', texts),
  links: ignored('services on one network reach each other by name; use network aliases', texts),
  mac_address: ignored(noField, text),
  oom_kill_disable: ignored(noField, flag),
  pull_policy: ignored('use --resolve-image', text),
  pull_refresh_after: ignored('use --resolve-image', anything),
  storage_opt: ignored(noField, pairs),
}

const serviceKeys = struct(serviceFields)

/** A service in the long syntax. Durations are nanoseconds, and sizes are bytes. */
export type ComposeService = ShapeValue<typeof serviceKeys>

export const serviceShape: FullShape<ComposeService> = {
  ...serviceKeys,
  print(service) {
    const replicas = service.deploy?.replicas ?? service.scale
    const withDefaults = service.deploy && {
      deploy: {
        resources: {},
        placement: {},
        ...service.deploy,
        ...(replicas !== undefined && { replicas }),
      },
    }
    const linked = (service.links ?? []).map((link) => [
      link.split(':')[0],
      { condition: 'service_started', restart: true },
    ])
    const depends_on = { ...Object.fromEntries(linked), ...service.depends_on }
    const printed = serviceKeys.print({ ...service, ...withDefaults, depends_on })
    return { command: null, entrypoint: null, ...(printed as JsonObject) }
  },
}

const externalName = struct({ name: text })

/**
 * The shape of the key `external`: a boolean, or the older form `{name: NAME}`, which is read as
 * that name.
 */
const external: Shape<boolean | string> = {
  read: (value, scope) =>
    value.kind === 'mapping'
      ? externalName.read(value, scope).name || true
      : flag.read(value, scope),
  print: (value) => (value === false ? undefined : true),
}

const resourceFields = { name: text, external, labels: pairs, driver: text, driver_opts: pairs }

const network = struct({
  ...resourceFields,
  attachable: flag,
  internal: flag,
  enable_ipv4: ignored('overlay networks always have IPv4', keepingZero(flag)),
  enable_ipv6: ignored('overlay networks have only IPv4', keepingZero(flag)),
  ipam: struct({
    driver: text,
    options: ignored('the cluster allocates the addresses', pairs),
    config: listOf(
      struct({
        subnet: text,
        gateway: text,
        ip_range: text,
        aux_addresses: ignored('use ip_range to keep addresses free', pairs),
      }),
      { keyOf: ({ subnet = '' }) => subnet },
    ),
  }),
})

const volume = struct(resourceFields)

const fileObject = struct({
  ...resourceFields,
  file: path,
  environment: text,
  content: text,
  template_driver: text,
})

/** A top-level network. */
export type ComposeNetwork = ShapeValue<typeof network>
/** A top-level volume. */
export type ComposeVolume = ShapeValue<typeof volume>
/** A top-level secret or config. */
export type ComposeFileObject = ShapeValue<typeof fileObject> & {
  /** The value of the variable `environment`, if it is set. It is never printed. */
  readonly variableValue?: string | undefined
}

const fileObjects = dictionary<ComposeFileObject>({
  ...fileObject,
  read(value, scope) {
    const entry = fileObject.read(value, scope)
    return entry.environment ? { ...entry, variableValue: scope.lookup(entry.environment) } : entry
  },
})

const include = withShortForm(
  struct({ path: paths, env_file: paths, project_directory: path }),
  (short, at, scope) =>
    /^[\w+]+:\/\/|^git@/.test(short)
      ? reject(at, 'only local files can be included')
      : { path: [resolvePath(short, scope)] },
)

/** The shape of a whole file. */
export const fileShape = struct({
  version: { ...anything, print: () => undefined },
  name: text,
  include: listOf(include),
  services: dictionary(serviceShape),
  networks: dictionary<ComposeNetwork>({
    ...network,
    print: (entry) => network.print({ ipam: {}, ...entry }),
  }),
  volumes: dictionary(volume),
  secrets: fileObjects,
  configs: fileObjects,
  models: ignored(localOnly, anything),
})

/** One file, or several after they were merged. */
export type ComposeFile = ShapeValue<typeof fileShape>
