// The flags that describe a service as a whole, as opposed to its container.
import type { GenericResource, ServiceMode } from '#model/docker.ts'
import { scheduleLabel } from '#model/labels/schedule-labels.ts'
import { withForcedUpdate, withReplicas } from '#model/service.ts'
import { invalidValue, usageError } from '../session/command-error.ts'
import {
  listFlag,
  mapFlag,
  onlyFor,
  textListFlag,
  valueFlags,
  withValue,
  type FlagParser,
  type FlagSpec,
} from './flag-specs.ts'
import { booleanOptions, repeatedOption, valueOption } from './flag-values.ts'
import { mergePorts, parsePublish } from './publish-flag.ts'
import {
  oneOf,
  parseCount,
  parseDurationNs,
  parseNanoCpus,
  parsePairs,
  parseSizeBytes,
} from './value-parsers.ts'

/**
 * Docker's default restart policy, which its CLI fills in as soon as a `--restart-*` flag is given.
 */
const defaultPolicy = { Condition: 'any', Delay: 5e9, MaxAttempts: 0 }

const restartFlags = valueFlags(
  ['TaskTemplate', 'RestartPolicy'],
  {
    Condition: [
      '--restart-condition <condition>',
      'When to restart a task: none, on-failure or any (default any)',
      (flag, text) => oneOf(flag, text, ['none', 'on-failure', 'any']),
    ],
    Delay: [
      '--restart-delay <duration>',
      'Wait before each restart (default 5s; none after a first crash)',
      parseDurationNs,
    ],
    MaxAttempts: ['--restart-max-attempts <count>', 'Maximum number of restarts', parseCount],
    Window: [
      '--restart-window <duration>',
      'Period in which restarts are counted',
      parseDurationNs,
    ],
  },
  defaultPolicy,
)

const resourceFlags = [
  ...valueFlags(['TaskTemplate', 'Resources', 'Limits'], {
    NanoCPUs: ['--limit-cpu <cpus>', 'CPU limit of each task, such as 0.5', parseNanoCpus],
    MemoryBytes: ['--limit-memory <bytes>', 'Memory limit per task, such as 512m', parseSizeBytes],
    Pids: ['--limit-pids <count>', 'Maximum processes per task, or 0 for no limit', parseCount],
  }),
  ...valueFlags(['TaskTemplate', 'Resources', 'Reservations'], {
    NanoCPUs: ['--reserve-cpu <cpus>', 'CPUs to reserve for each task', parseNanoCpus],
    MemoryBytes: ['--reserve-memory <bytes>', 'Memory to reserve for each task', parseSizeBytes],
  }),
  ...valueFlags(['TaskTemplate', 'Resources'], {
    SwapBytes: [
      '--memory-swap <bytes>',
      'Swap in addition to the memory limit, or -1 for no limit',
      orMinusOne(parseSizeBytes),
    ],
    MemorySwappiness: [
      '--memory-swappiness <percent>',
      "From 0 to 100, or -1 for the engine's default",
      orMinusOne(parseCount),
    ],
  }),
  listFlag<GenericResource>(
    '--generic-resource <kind=count>',
    'a generic resource, such as gpu=1',
    {
      path: ['TaskTemplate', 'Resources', 'Reservations', 'GenericResources'],
      removeArgument: '<kind>',
      parse: (flag, text) => text.split(',').map((item) => parseGenericResource(flag, item)),
      merge: ({ before, added, removed }) => {
        const replaced = [...removed, ...added.map(kindOf)]
        return [...before.filter((resource) => !replaced.includes(kindOf(resource))), ...added]
      },
    },
  ),
]

function orMinusOne(parse: FlagParser<number>): FlagParser<number> {
  return (flag, text) => (text === '-1' ? -1 : parse(flag, text))
}

const kindOf = (resource: GenericResource): string => resource.DiscreteResourceSpec?.Kind ?? ''

function parseGenericResource(flag: string, text: string): GenericResource {
  const [, Kind, count] = /^([^=]+)=(\d{1,9})$/.exec(text) ?? []
  if (Kind === undefined) throw invalidValue(flag, text, 'write it as gpu=2')
  return { DiscreteResourceSpec: { Kind, Value: Number(count) } }
}

const modes: Readonly<Record<string, ServiceMode>> = {
  replicated: { Replicated: {} },
  global: { Global: {} },
  'replicated-job': { ReplicatedJob: {} },
  'global-job': { GlobalJob: {} },
}

const modeFlags: FlagSpec = {
  options: (verb) => [
    ...(verb === 'create'
      ? [
          valueOption(
            '--mode <mode>',
            'Service mode: replicated (default), global, replicated-job or global-job',
          ),
        ]
      : []),
    valueOption(
      '--replicas <count>',
      'Number of tasks to run; for a job, the number of tasks that must complete',
    ),
    valueOption('--max-concurrent <count>', 'Number of tasks of a job that run at a time'),
  ],
  apply(spec, values) {
    const [mode, replicas, limit] = ['mode', 'replicas', 'max-concurrent'].map((name) =>
      values.text(name),
    )
    const Mode = mode === undefined ? undefined : modes[oneOf('--mode', mode, Object.keys(modes))]
    const withMode = Mode === undefined ? spec : { ...spec, Mode }
    const scaled =
      replicas === undefined ? withMode : withReplicas(withMode, parseCount('--replicas', replicas))
    if (scaled === null) throw usageError('--replicas cannot be used with a global service')

    const job = scaled.Mode?.ReplicatedJob
    if (job === undefined) {
      if (limit === undefined) return scaled
      throw usageError('--max-concurrent can only be used with --mode replicated-job')
    }
    // As in Docker, all replicas run at once by default. The API fills in what is still unset.
    const current = job.MaxConcurrent ?? job.TotalCompletions ?? 1
    const MaxConcurrent = limit === undefined ? current : parseCount('--max-concurrent', limit)
    const isUnset = limit === undefined && job.TotalCompletions === undefined
    return isUnset
      ? scaled
      : withValue(scaled, ['Mode', 'ReplicatedJob', 'MaxConcurrent'], MaxConcurrent)
  },
}

/**
 * The flags `--log-driver` and `--log-opt`. Setting a driver discards the options of the previous
 * driver.
 */
const logFlags: FlagSpec = {
  options: () => [
    valueOption('--log-driver <driver>', 'Logging driver of the containers'),
    repeatedOption('--log-opt <name=value>', 'Option for the logging driver'),
  ],
  apply(spec, values) {
    const Name = values.text('log-driver')
    const options = values.texts('log-opt')
    if (Name === undefined && options === undefined) return spec
    if (!Name) throw usageError('--log-opt needs --log-driver')
    const Options = options === undefined ? {} : { Options: parsePairs('--log-opt', options) }
    return withValue(spec, ['TaskTemplate', 'LogDriver'], { Name, ...Options })
  },
}

const forceFlag: FlagSpec = {
  options: () => booleanOptions('--force', 'Replace all tasks even if nothing has changed'),
  apply: (spec, values) => (values.isOn('force') === true ? withForcedUpdate(spec) : spec),
}

const placementPath = ['TaskTemplate', 'Placement']
type Preference = { Spread?: { SpreadDescriptor: string } }

/** The flags for a service's mode, ports, placement, resources, restarts and logging. */
export const serviceFlags: readonly FlagSpec[] = [
  ...onlyFor('create', valueFlags([], { Name: ['--name <name>', 'Name of the service'] })),
  modeFlags,
  mapFlag('-l, --label <key=value>', 'a service label', ['Labels']),
  ...valueFlags(['Labels'], {
    [scheduleLabel]: [
      '--schedule <cron>',
      'Run a job on this cron schedule, such as "30 2 * * *"; an empty value removes the schedule',
      (_flag, text) => text || undefined,
    ],
  }),
  listFlag('-p, --publish <port>', 'a published port: 8080:80, or published=8080,target=80', {
    path: ['EndpointSpec', 'Ports'],
    removeArgument: '<target>',
    parse: parsePublish,
    merge: mergePorts,
  }),
  ...valueFlags(['EndpointSpec'], {
    Mode: [
      '--endpoint-mode <mode>',
      'What the service name resolves to: vip (one virtual IP) or dnsrr (the tasks) (default vip)',
      (flag, text) => oneOf(flag, text.toLowerCase(), ['vip', 'dnsrr']),
    ],
  }),
  textListFlag('--constraint <expression>', 'a placement constraint, such as node.role==worker', [
    ...placementPath,
    'Constraints',
  ]),
  listFlag<Preference>('--placement-pref <preference>', 'a placement preference: spread=LABEL', {
    path: [...placementPath, 'Preferences'],
    parse: (_flag, text) => [{ Spread: { SpreadDescriptor: parseSpread(text) } }],
    merge: ({ before, added, removed }) => {
      const removals = removed.map(parseSpread)
      const retained = before.filter(
        ({ Spread }) => !removals.includes(Spread?.SpreadDescriptor ?? ''),
      )
      return [...retained, ...added]
    },
  }),
  ...valueFlags(placementPath, {
    MaxReplicas: [
      '--replicas-max-per-node <count>',
      'Maximum number of tasks on one node, or 0 for no limit',
      parseCount,
    ],
  }),
  ...resourceFlags,
  ...restartFlags,
  logFlags,
  ...onlyFor('update', [forceFlag]),
]

/** Returns the label of a preference such as `spread=node.labels.zone`. */
function parseSpread(text: string): string {
  const [, label] = /^spread=(\S+)$/.exec(text) ?? []
  if (label !== undefined) return label
  throw invalidValue('placement preference', text, 'write it as spread=node.labels.zone')
}
