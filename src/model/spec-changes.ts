// Lists and compares the fields of service specs, without the values that may be passwords.
import type { ServiceSpec, UpdateConfig } from './docker.ts'
import { abbreviateImage } from './formats/image-reference.ts'
import { inSwarmForm } from './formats/swarm-spec-form.ts'
import { defaultUpdateConfig, withTaskDefaults } from './task-spec.ts'
import { formatDuration } from './formats/units.ts'
import { deployLabel, imageLabel } from './service.ts'
import { defaultRestartLabel, hasDefaultRestart } from './default-restart.ts'
import { dependsOnLabel } from './dependencies.ts'
import { shownLabelValue } from './labels/shown-labels.ts'
import { deployNoteLabels } from './deploy-notes.ts'

/** One field that differs. */
export interface SpecChange {
  /** The field's path, such as `Image` or `Env.TZ`. */
  readonly field: string
  readonly kind: 'added' | 'removed' | 'changed'
  /** The change as `old → new`, or null if the field may hold a password. */
  readonly detail: string | null
}

/**
 * Lists the differences between two service specs. A default value equals an absent field, and the
 * order of ports, mounts, secrets and configs does not matter. Both specs must refer to networks by
 * name.
 */
export function specChanges(current: ServiceSpec, wanted: ServiceSpec): SpecChange[] {
  const before = fieldsOf(current)
  const after = fieldsOf(wanted)
  if (before.get('Image') !== after.get('Image')) {
    for (const fields of [before, after]) fields.delete(`Labels.${imageLabel}`)
  }

  // The default restart delay does not apply to a first crash, so the same value differs once it is set.
  const delay = 'RestartPolicy.Delay'
  if (before.get(delay) === after.get(delay) && setsDelay(current) !== setsDelay(wanted)) {
    const unset = setsDelay(current) ? after : before
    unset.delete(delay)
  }

  foldItems(before, after)
  foldItems(after, before)
  return [...new Set([...before.keys(), ...after.keys()])].sort().flatMap((field): SpecChange[] => {
    const values = [before.get(field), after.get(field)]
    const [old, next] = values
    if (old === next) return []
    const kind = old === undefined ? 'added' : next === undefined ? 'removed' : 'changed'
    const isPublic = values.every((value) => isPublicValue(field, value))
    const shown = values.flatMap((value) => (value === undefined ? [] : formatValue(field, value)))
    return [{ field, kind, detail: isPublic ? shown.join(' → ') : null }]
  })
}

const setsDelay = ({ TaskTemplate }: ServiceSpec): boolean =>
  TaskTemplate.RestartPolicy?.Delay !== undefined

/** One field of a spec, named as in `SpecChange`. */
export interface SpecField {
  readonly field: string
  /** The field's value as text, or null if it may hold a password. */
  readonly value: string | null
}

/**
 * Lists the fields that the user has set, by name. A value that equals the default is left out, because
 * clients fill in defaults, and a stored spec does not say who wrote a value.
 */
export function listSpecFields(spec: ServiceSpec): SpecField[] {
  const fields = fieldsOf(spec)
  const defaults = fieldsOf(defaultSpec)
  // Flattening drops zeros, but a zero that replaces a default is a setting.
  for (const field of [
    'StopGracePeriod',
    'RestartPolicy.Delay',
    'UpdateConfig.Parallelism',
    'RollbackConfig.Parallelism',
  ]) {
    if (!fields.has(field)) fields.set(field, 0)
  }

  const settings = [...fields]
    .filter(([field, value]) => value !== defaults.get(field))
    .filter(([field, value]) => !itemField.test(field) && !isFilledIn(field, value))
    .map(([field, value]) => ({ field, value: shownValue(field, value) }))
  return [...settings, ...listItems(spec)].sort((left, right) =>
    left.field < right.field ? -1 : 1,
  )
}

function shownValue(field: string, value: FieldValue): string | null {
  const [, label] = /^(?:Container)?Labels\.(.*)/s.exec(field) ?? []
  if (label !== undefined) return shownLabelValue(label, JSON.parse(String(value)) as string)
  return isPublicValue(field, value) ? formatValue(field, value) : null
}

const defaultSpec: ServiceSpec = {
  Name: '',
  TaskTemplate: { ContainerSpec: { Image: '', Init: false } },
  Mode: { Replicated: { Replicas: 1 } },
  UpdateConfig: defaultUpdateConfig,
  RollbackConfig: defaultUpdateConfig,
}

/** Whether a client adds this field by itself: a stack's labels, an image's platforms, a file's usual owner and mode. */
function isFilledIn(field: string, value: FieldValue): boolean {
  if (/^(?:Secrets|Configs)\./.test(field)) return value === '0' || value === 0o444
  return /Labels\.com\.docker\.stack\.|^Placement\.Platforms\./.test(field)
}

/** Lists each secret and config with its name, and each network with the names that the service has there. */
function listItems({ Name, TaskTemplate }: ServiceSpec): SpecField[] {
  const { Networks = [], ContainerSpec } = TaskTemplate
  const { Secrets = [], Configs = [] } = ContainerSpec
  return [
    ...Secrets.map(({ File, SecretName }) => ({
      field: `Secrets.${File.Name}`,
      value: `secret ${SecretName}`,
    })),
    ...Configs.map(({ File, ConfigName }) => ({
      field: `Configs.${File?.Name ?? ConfigName}`,
      value: `config ${ConfigName}`,
    })),
    ...Networks.map(({ Target, Aliases = [] }) => ({
      field: `Networks.${Target}`,
      value: `as ${[Name, ...Aliases].join(', ')}`,
    })),
  ]
}

function isPublicValue(field: string, value: FieldValue | undefined): boolean {
  if (typeof value !== 'string' || publicFields.test(field)) return true
  const [, label] = /^Labels\.(mesh\..*)/s.exec(field) ?? []
  return label !== undefined && shownLabelValue(label, value) !== null
}

/** Matches the field that every secret, config and network has, and captures the path of that item. */
const itemField = /^((?:Secrets|Configs)\..*)\.Content$|^(Networks\..*)\.Aliases$/
const itemParts = ['Content', 'UID', 'GID', 'Mode', 'Aliases']

/**
 * Replaces the fields of each secret, config or network that `others` lacks by a single field, so
 * that the item counts as one change.
 */
function foldItems(fields: Map<string, FieldValue>, others: ReadonlyMap<string, FieldValue>): void {
  const own = [...fields.keys()].filter((field) => !others.has(field))
  for (const field of own) {
    const [, data, path = data] = itemField.exec(field) ?? []
    if (path === undefined) continue
    for (const part of itemParts) fields.delete(`${path}.${part}`)
    fields.set(path, path)
  }
}

const changeSigns = { added: '+', removed: '-', changed: '~' } as const

/** Formats a change as in `~ Image: shop:1 → shop:2`. */
export function describeSpecChange({ kind, field, detail }: SpecChange): string {
  // The user has not written this label, but the key from which a deploy derives it.
  const name = field === `Labels.${dependsOnLabel}` ? 'depends_on' : field
  return `${changeSigns[kind]} ${name}${detail === null ? '' : `: ${detail}`}`
}

/**
 * Matches the fields whose values may be shown. Variables, arguments, labels, commands and driver
 * options are often interpolated from passwords.
 */
const publicFields =
  /^(?:Image$|User$|Dir$|Hostname$|StopSignal$|Isolation$|Runtime$|Capability|Placement\.|Ports\.|EndpointMode|RestartPolicy\.|(?:Update|Rollback)Config\.|Networks\..*\.Aliases$|Mounts\..*\.(?:Source|Type)$)/

const durationFields = /(?:Delay|Monitor|Window|Interval|Timeout|Period)$/

type FieldValue = string | number | boolean

function formatValue(field: string, value: FieldValue): string {
  if (field === 'Image') return abbreviateImage(String(value))
  if (typeof value !== 'number') return String(value)
  if (field.endsWith('.Mode')) return `0${value.toString(8)}`
  return durationFields.test(field) ? formatDuration(value) : String(value)
}

const updateDefaults: UpdateConfig = { Parallelism: 1, FailureAction: 'pause', Order: 'stop-first' }

const withUpdateDefaults = (config: UpdateConfig = {}): UpdateConfig => ({
  ...updateDefaults,
  ...Object.fromEntries(Object.entries(config).filter(([, value]) => value !== '')),
})

const keyed = <T>(items: readonly T[] = [], entryOf: (item: T) => readonly [string, unknown]) =>
  Object.fromEntries(items.map(entryOf))

/** Puts the values of a map in quotes, so that an entry with an empty value is not dropped. */
const quoted = (mapping: Readonly<Record<string, string>> = {}) =>
  keyed(Object.entries(mapping), ([name, value]) => [name, JSON.stringify(value)])

function fieldsOf(spec: ServiceSpec): Map<string, FieldValue> {
  const {
    ContainerSpec: container,
    ForceUpdate: _count,
    ...task
  } = inSwarmForm('task', withTaskDefaults(spec.TaskTemplate))
  const { Labels, PullOptions: _credentials, ...settings } = container

  // Key each list by what identifies its items, so that their order does not matter.
  const normalized = {
    ...task,
    ...settings,
    Labels: quoted(spec.Labels),
    ContainerLabels: quoted(Labels),
    Sysctls: quoted(container.Sysctls),
    Init: container.Init === undefined ? '' : container.Init ? true : 'false',
    Env: keyed(container.Env, (entry) => [entry.split('=')[0] ?? '', entry]),
    Mounts: keyed(container.Mounts, ({ Target, ...mount }) => [Target, mount]),
    Secrets: keyed(container.Secrets, ({ File: { Name, ...file }, SecretID, SecretName }) => [
      Name,
      { ...file, Content: `${SecretName} ${SecretID}` },
    ]),
    Configs: keyed(container.Configs, ({ File: { Name, ...file } = { Name: '' }, ...config }) => [
      Name,
      { ...file, Content: `${config.ConfigName} ${config.ConfigID}` },
    ]),
    Networks: keyed(task.Networks, ({ Target, Aliases = [], DriverOpts }) => [
      Target,
      { Aliases: Aliases.join(', ') || '(none)', DriverOpts },
    ]),
    RestartPolicy: { ...task.RestartPolicy, Condition: task.RestartPolicy?.Condition || 'any' },
    UpdateConfig: withUpdateDefaults(spec.UpdateConfig),
    RollbackConfig: withUpdateDefaults(spec.RollbackConfig),
    EndpointMode: spec.EndpointSpec?.Mode || 'vip',
    Ports: keyed(spec.EndpointSpec?.Ports, (port) => [
      `${port.PublishedPort || ''}:${port.TargetPort}/${port.Protocol || 'tcp'}`,
      [port.PublishMode || 'ingress', port.Name].filter(Boolean).join(' '),
    ]),
    Job: spec.Mode?.ReplicatedJob,
  }

  const fields = new Map<string, FieldValue>()
  flatten(normalized, '', fields)
  // The mark of a deploy is no setting, and never counts as a change.
  for (const label of [deployLabel, ...deployNoteLabels]) fields.delete(`Labels.${label}`)

  // This label is a part of the restart policy.
  fields.delete(`Labels.${defaultRestartLabel}`)
  if (hasDefaultRestart(spec)) fields.set('RestartPolicy.Condition', '(default)')

  // Flattening drops zeros, but in these fields 0 has a meaning.
  for (const name of ['SwapBytes', 'MemorySwappiness'] as const) {
    if (task.Resources?.[name] === 0) fields.set(`Resources.${name}`, 0)
  }
  const { Replicated } = spec.Mode ?? {}
  if (Replicated !== undefined) fields.set('Replicas', Replicated.Replicas ?? 1)
  return fields
}

/**
 * Adds the leaves of a value to `into`, by their dotted paths. Go clients may send a zero value for
 * an absent field, so zero values are left out.
 */
function flatten(value: unknown, path: string, into: Map<string, FieldValue>): void {
  if (!value) return
  if (typeof value !== 'object') {
    into.set(path, value as FieldValue)
  } else if (Array.isArray(value) && value.every((item) => typeof item === 'string')) {
    if (value.length > 0) into.set(path, JSON.stringify(value))
  } else {
    for (const [key, inner] of Object.entries(value)) {
      flatten(inner, path === '' ? key : `${path}.${key}`, into)
    }
  }
}
