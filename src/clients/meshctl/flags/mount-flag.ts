import { resolve } from 'node:path'
import type { Mount } from '#model/container-spec.ts'
import { splitKeyValue } from '#model/formats/key-value.ts'
import { invalidValue, usageError } from '../session/command-error.ts'
import type { ListChange } from './flag-specs.ts'
import { parseSizeBytes, splitCsv } from './value-parsers.ts'

/** Throws a usage error for the whole flag value, with `hint` as the advice. */
type Fail = (hint: string) => never

interface MountFields {
  readonly fail: Fail
  readonly values: ReadonlyMap<string, string>
  readonly maps: ReadonlyMap<string, Readonly<Record<string, string>>>
}

const aliases: Readonly<Record<string, string>> = {
  src: 'source',
  dst: 'target',
  destination: 'target',
  ro: 'readonly',
}

const keys = [
  'type',
  'source',
  'target',
  'readonly',
  'consistency',
  'bind-propagation',
  'bind-recursive',
  'bind-create-src',
  'bind-nonrecursive',
  'volume-nocopy',
  'volume-driver',
  'volume-subpath',
  'tmpfs-size',
  'tmpfs-mode',
]

const mapKeys = ['volume-label', 'volume-opt']
/** Keys that mean true when they have no value. */
const booleanKeys = ['readonly', 'bind-create-src', 'bind-nonrecursive', 'volume-nocopy']

/**
 * Parses Docker's `--mount` syntax, such as `type=bind,source=/a,target=/b,readonly`.
 *
 * @throws CommandError (usage) if it is malformed.
 */
export function parseMount(flag: string, text: string): Mount {
  const fields = readFields(flag, text)
  const { values, fail } = fields
  const Type = (values.get('type') ?? 'volume').toLowerCase() as NonNullable<Mount['Type']>
  const Target = values.get('target')
  if (!Target) return fail('add target=PATH')
  const mismatched = [...values.keys(), ...fields.maps.keys()].find((key) => {
    const [kind = ''] = key.split('-')
    return key.includes('-') && kind !== Type
  })
  if (mismatched !== undefined) fail(`${mismatched} cannot be used with type=${Type}`)
  return {
    Type,
    ...(values.has('source') && { Source: resolveSource(values.get('source') ?? '') }),
    Target,
    ...(isOn(fields, 'readonly') && { ReadOnly: true }),
    ...(values.has('consistency') && { Consistency: values.get('consistency') ?? '' }),
    ...omitIfEmpty('BindOptions', bindOptions(fields)),
    ...omitIfEmpty('VolumeOptions', volumeOptions(fields)),
    ...omitIfEmpty('TmpfsOptions', tmpfsOptions(fields)),
  }
}

function readFields(flag: string, text: string): MountFields {
  const fail: Fail = (hint) => {
    throw invalidValue(flag, text, hint)
  }
  const values = new Map<string, string>()
  const maps = new Map<string, Record<string, string>>()
  for (const field of splitCsv(flag, text)) {
    const [name, value] = splitKeyValue(field)
    const key = aliases[name.toLowerCase()] ?? name.toLowerCase()
    if (mapKeys.includes(key)) {
      const [entry, entryValue = ''] = splitKeyValue(value ?? '')
      maps.set(key, { ...maps.get(key), [entry]: entryValue })
    } else if (!keys.includes(key)) {
      fail(`use only these fields: ${[...keys, ...mapKeys].join(', ')}`)
    } else if (value === undefined && !booleanKeys.includes(key)) fail(`${key} needs a value`)
    else values.set(key, value ?? 'true')
  }
  return { fail, values, maps }
}

/** Resolves `.` and `./…` against the working directory, as Docker's CLI does. */
const resolveSource = (source: string): string =>
  source === '.' || source.startsWith('./') ? resolve(source) : source

function bindOptions(fields: MountFields): object {
  const { values } = fields
  return {
    ...(values.has('bind-propagation') && {
      Propagation: values.get('bind-propagation')?.toLowerCase(),
    }),
    ...(isOn(fields, 'bind-nonrecursive') && { NonRecursive: true }),
    ...(isOn(fields, 'bind-create-src') && { CreateMountpoint: true }),
    ...recursionOptions(fields),
  }
}

/**
 * Converts `bind-recursive`, which controls how submounts of the source are treated, to fields of
 * `BindOptions`.
 */
function recursionOptions(fields: MountFields): object {
  const { values, fail } = fields
  switch (values.get('bind-recursive')) {
    case undefined:
    case 'enabled':
      return {}
    case 'disabled':
      return { NonRecursive: true }
    case 'writable':
      return { ReadOnlyNonRecursive: true }
    case 'readonly':
      if (!isOn(fields, 'readonly')) fail('bind-recursive=readonly needs readonly')
      if (values.get('bind-propagation') !== 'rprivate') {
        fail('bind-recursive=readonly needs bind-propagation=rprivate')
      }
      return { ReadOnlyForceRecursive: true }
    default:
      return fail('bind-recursive must be enabled, disabled, writable or readonly')
  }
}

function volumeOptions(fields: MountFields): object {
  const { values, maps } = fields
  const Options = maps.get('volume-opt')
  const Name = values.get('volume-driver')
  const hasDriver = Options !== undefined || Name !== undefined
  return {
    ...(isOn(fields, 'volume-nocopy') && { NoCopy: true }),
    ...(maps.has('volume-label') && { Labels: maps.get('volume-label') }),
    ...(values.has('volume-subpath') && { Subpath: values.get('volume-subpath') }),
    ...(hasDriver && {
      DriverConfig: { ...(Name !== undefined && { Name }), ...(Options && { Options }) },
    }),
  }
}

function tmpfsOptions({ values, fail }: MountFields): object {
  const mode = values.get('tmpfs-mode')
  if (mode !== undefined && !/^[0-7]{1,5}$/.test(mode)) fail('tmpfs-mode must be an octal number')
  const size = values.get('tmpfs-size')
  return {
    ...(size !== undefined && { SizeBytes: parseSizeBytes('tmpfs-size', size) }),
    ...(mode !== undefined && { Mode: Number.parseInt(mode, 8) }),
  }
}

function isOn({ values, fail }: MountFields, key: string): boolean {
  const value = (values.get(key) ?? 'false').toLowerCase()
  if (['true', '1', 't'].includes(value)) return true
  if (['false', '0', 'f'].includes(value)) return false
  return fail(`${key} must be true or false`)
}

const omitIfEmpty = (name: string, options: object): object =>
  Object.keys(options).length === 0 ? {} : { [name]: options }

/**
 * Applies `--mount-add` and `--mount-rm`, keeping one mount per target. The result is sorted, so
 * that equal sets of mounts give equal specs.
 *
 * @throws CommandError (usage) if two mounts have the same target.
 */
export function mergeMounts({ before, added, removed }: ListChange<Mount>): readonly Mount[] {
  const byTarget = new Map(before.map((mount) => [mount.Target, mount]))
  for (const mount of added) byTarget.set(mount.Target, mount)
  if (new Set(added.map(({ Target }) => Target)).size < added.length) {
    throw usageError('two mounts have the same target')
  }
  return [...byTarget.values()]
    .filter(({ Target }) => !removed.includes(Target))
    .toSorted((left, right) => (sortKey(left) < sortKey(right) ? -1 : 1))
}

const sortKey = ({ Source = '', Target }: Mount): string => `${Source}\0${Target}`
