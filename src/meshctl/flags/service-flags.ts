import type { ServiceMode, TaskSpec } from '../../model/docker.ts'
import { usageError } from '../command-error.ts'
import {
  asText,
  listFlag,
  mapFlag,
  unsupportedError,
  valueAt,
  valueFlag,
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
  without,
} from './value-parsers.ts'

const restartPolicyPath = ['TaskTemplate', 'RestartPolicy']
/** Docker's defaults, which its CLI fills in as soon as a `--restart-*` flag is given. */
const defaultPolicy = { Condition: 'any', Delay: 5e9, MaxAttempts: 0 }

const resourceFlag = (
  flags: string,
  help: string,
  key: string,
  parse: FlagParser<number>,
): FlagSpec => {
  const section = flags.startsWith('--limit') ? 'Limits' : 'Reservations'
  return valueFlag(flags, help, { path: ['TaskTemplate', 'Resources', section, key], parse })
}

const restartFlag = (
  flags: string,
  help: string,
  key: string,
  parse: FlagParser<unknown>,
): FlagSpec => {
  const parent = { path: restartPolicyPath, defaults: defaultPolicy }
  return valueFlag(flags, help, { path: [...restartPolicyPath, key], parse, parent })
}

const modeFlags: FlagSpec = {
  options: (verb) => [
    ...(verb === 'create'
      ? [valueOption('--mode <mode>', 'Service mode: replicated (default) or global')]
      : []),
    valueOption('--replicas <count>', 'Number of tasks to run'),
  ],
  apply(spec, values) {
    const mode = values.text('mode')
    const withMode = mode === undefined ? spec : { ...spec, Mode: parseMode(mode) }
    const replicas = values.text('replicas')
    if (replicas === undefined) return withMode
    if (withMode.Mode?.Global !== undefined)
      throw usageError('--replicas cannot be used with a global service')
    return withValue(
      withMode,
      ['Mode', 'Replicated', 'Replicas'],
      parseCount('--replicas', replicas),
    )
  },
}

function parseMode(mode: string): ServiceMode {
  if (mode.endsWith('-job')) throw unsupportedError(`--mode ${mode}`)
  return oneOf('--mode', mode, ['replicated', 'global']) === 'global'
    ? { Global: {} }
    : { Replicated: {} }
}

/** Setting a log driver discards the options of the previous one. */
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
  options: (verb) =>
    verb === 'update'
      ? booleanOptions('--force', 'Replace all tasks even if nothing has changed')
      : [],
  apply(spec, values) {
    if (values.isOn('force') !== true) return spec
    const path = ['TaskTemplate', 'ForceUpdate']
    return withValue(spec, path, Number(valueAt(spec, path) ?? 0) + 1)
  },
}

/** The flags for a service's mode, ports, placement, resources, restarts and logging. */
export const serviceFlags: readonly FlagSpec[] = [
  valueFlag('--name <name>', 'Name of the service', {
    path: ['Name'],
    parse: asText,
    onlyFor: 'create',
  }),
  modeFlags,
  mapFlag('-l, --label <key=value>', 'a service label', ['Labels']),
  listFlag('-p, --publish <port>', 'a published port: 8080:80, or published=8080,target=80', {
    ...{ path: ['EndpointSpec', 'Ports'], removeArgument: '<target>' },
    parse: parsePublish,
    merge: mergePorts,
  }),
  valueFlag('--endpoint-mode <mode>', 'Service discovery mode (only "vip" is supported)', {
    path: ['EndpointSpec', 'Mode'],
    parse: (_flag, text) => text.toLowerCase(),
  }),
  listFlag<string>(
    '--constraint <expression>',
    'a placement constraint, such as node.labels.zone==a',
    {
      ...{ path: ['TaskTemplate', 'Placement', 'Constraints'], removeArgument: '<expression>' },
      parse: (_flag, text) => [text],
      merge: ({ before, added, removed }) => without([...before, ...added], removed).toSorted(),
    },
  ),
  listFlag(
    '--placement-pref <preference>',
    'a placement preference, such as spread=node.labels.zone',
    {
      ...{ path: ['TaskTemplate', 'Placement', 'Preferences'], removeArgument: '<preference>' },
      parse: (_flag, text) => [parsePreference(text)],
      merge: ({ before, added, removed }) => {
        const removals = removed.map(parsePreference)
        const isRemoved = (preference: (typeof removals)[number]) =>
          removals.some((other) => isSamePreference(preference, other))
        return [...before.filter((preference) => !isRemoved(preference)), ...added]
      },
    },
  ),
  valueFlag(
    '--replicas-max-per-node <count>',
    'Maximum number of tasks on one node, or 0 for no limit',
    {
      path: ['TaskTemplate', 'Placement', 'MaxReplicas'],
      parse: parseCount,
    },
  ),
  resourceFlag(
    '--limit-cpu <cpus>',
    'CPU limit of each task, such as 0.5',
    'NanoCPUs',
    parseNanoCpus,
  ),
  resourceFlag(
    '--limit-memory <bytes>',
    'Memory limit of each task, such as 512m',
    'MemoryBytes',
    parseSizeBytes,
  ),
  resourceFlag(
    '--limit-pids <count>',
    'Maximum number of processes in each task, or 0 for no limit',
    'Pids',
    parseCount,
  ),
  resourceFlag(
    '--reserve-cpu <cpus>',
    'CPUs to reserve on the node for each task',
    'NanoCPUs',
    parseNanoCpus,
  ),
  resourceFlag(
    '--reserve-memory <bytes>',
    'Memory to reserve on the node for each task',
    'MemoryBytes',
    parseSizeBytes,
  ),
  restartFlag(
    '--restart-condition <condition>',
    'When to restart a task: none, on-failure or any (default any)',
    'Condition',
    (flag, text) => oneOf(flag, text, ['none', 'on-failure', 'any']),
  ),
  restartFlag(
    '--restart-delay <duration>',
    'Time to wait before each restart (default 5s)',
    'Delay',
    parseDurationNs,
  ),
  restartFlag(
    '--restart-max-attempts <count>',
    'Number of restarts after which a task stays down',
    'MaxAttempts',
    parseCount,
  ),
  restartFlag(
    '--restart-window <duration>',
    'Period over which restarts are counted',
    'Window',
    parseDurationNs,
  ),
  logFlags,
  forceFlag,
]

type PlacementPreference = NonNullable<NonNullable<TaskSpec['Placement']>['Preferences']>[number]

/** Parses `spread=<label>`, such as `spread=node.labels.zone`. */
function parsePreference(text: string): PlacementPreference {
  const [, SpreadDescriptor] = /^spread=(\S+)$/.exec(text) ?? []
  if (SpreadDescriptor !== undefined) return { Spread: { SpreadDescriptor } }
  throw usageError(
    `invalid placement preference ${JSON.stringify(text)}`,
    'write it as spread=node.labels.zone',
  )
}

const isSamePreference = (left: PlacementPreference, right: PlacementPreference): boolean =>
  left.Spread?.SpreadDescriptor === right.Spread?.SpreadDescriptor
