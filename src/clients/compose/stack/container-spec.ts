// Converts a service to the ContainerSpec that `docker stack deploy` sends. Lists have the same order
// as there, because another order would replace the tasks when a user changes from one CLI to the other.
import type { ContainerSpec, FileTarget, Healthcheck, Mount } from '#model/container-spec.ts'
import { namespaceLabel } from '#model/docker.ts'
import type { ComposeProject } from '../project.ts'
import type { ComposeService } from '../schema/compose-file.ts'
import { entryOf, positionOf } from '../schema/shape.ts'
import type { ComposeGrant, ComposeMount } from '../schema/short-forms.ts'
import { reject, type Diagnostics } from '../syntax/diagnostics.ts'
import { cleanPath } from '#model/formats/posix-path.ts'
import { parseByteSize } from '#model/formats/units.ts'
import { containerLabelsOf } from './mesh-labels.ts'
import { environmentTemplates } from './swarm-limits.ts'

/** Adds the stack's label. */
export const withNamespace = (
  project: ComposeProject,
  labels: Readonly<Record<string, string>> = {},
) => ({
  ...Object.fromEntries(Object.entries(labels)),
  [namespaceLabel]: project.name,
})

const isSet = (value: unknown): boolean =>
  value !== undefined && value !== '' && !(Array.isArray(value) && value.length === 0)

/** Omits the fields that are undefined, an empty string or an empty list. */
export function compact<T extends object>(fields: { [Key in keyof T]: T[Key] | undefined }): T {
  return Object.fromEntries(Object.entries(fields).filter(([, value]) => isSet(value))) as T
}

/** Copies a mapping without its positions. Returns undefined if it is empty. */
export function plainMap(mapping: Readonly<Record<string, string>> = {}) {
  const entries = Object.entries(mapping)
  return entries.length === 0 ? undefined : Object.fromEntries(entries)
}

/** Sorts by a text key, in the order of code units. */
export const sortedBy = <T>(items: readonly T[], keyOf: (item: T) => string): T[] =>
  items.toSorted((a, b) => Number(keyOf(a) > keyOf(b)) - Number(keyOf(a) < keyOf(b)))

/**
 * Builds the container spec. The ids of secrets and configs are empty until the plan fills them in.
 *
 * @throws InvalidValueError if keys contradict each other.
 */
export function toContainerSpec(
  service: ComposeService,
  project: ComposeProject,
  diagnostics: Diagnostics,
): ContainerSpec {
  const dns = compact<NonNullable<ContainerSpec['DNSConfig']>>({
    Nameservers: service.dns,
    Search: service.dns_search,
    Options: service.dns_opt,
  })
  const added = capabilities(service.cap_add)

  const mounts = (service.volumes ?? []).map((mount) => toMount(mount, project))
  const isFree = ({ Target }: Mount): boolean =>
    !mounts.some((mount) => cleanPath(mount.Target) === cleanPath(Target))

  return compact<ContainerSpec>({
    Image: service.image,
    Labels: withNamespace(project, containerLabelsOf(service, project)),
    Command: service.entrypoint,
    Args: service.command,
    Hostname: service.hostname,
    Env: environmentTemplates(service, project, diagnostics).sort(),
    Dir: service.working_dir,
    User: service.user,
    Groups: service.group_add,
    Init: service.init,
    Isolation: (['process', 'hyperv'] as const).find((each) => each === service.isolation),
    TTY: service.tty || undefined,
    OpenStdin: service.stdin_open || undefined,
    ReadOnly: service.read_only || undefined,
    Mounts: [...mounts, ...tmpfsMounts(service, diagnostics).filter(isFree)],
    StopSignal: service.stop_signal,
    StopGracePeriod: service.stop_grace_period,
    Healthcheck: service.healthcheck && toHealthcheck(service.healthcheck),
    Hosts: service.extra_hosts?.map((entry) => entry.split('=').reverse().join(' ')),
    DNSConfig: Object.keys(dns).length === 0 ? undefined : dns,
    Secrets: references(service.secrets, project.secrets).map(({ name, File }) => ({
      File,
      SecretID: '',
      SecretName: name,
    })),
    Configs: references(service.configs, project.configs).map(({ name, File }) => ({
      File,
      ConfigID: '',
      ConfigName: name,
    })),
    Sysctls: plainMap(service.sysctls),
    CapabilityAdd: added,
    CapabilityDrop: capabilities(service.cap_drop).filter((name) => !added.includes(name)),
    Ulimits: sortedBy(Object.entries(service.ulimits ?? {}), ([name]) => name).map(
      ([Name, limit]) =>
        typeof limit === 'number'
          ? { Name, Soft: limit, Hard: limit }
          : { Name, Soft: limit.soft ?? 0, Hard: limit.hard ?? 0 },
    ),
    OomScoreAdj: service.oom_score_adj || undefined,
  })
}

function capabilities(written: readonly string[] = []): string[] {
  const names = written.map((name) => name.trim().toUpperCase().replace(/^CAP_/, ''))
  if (names.includes('ALL')) return ['ALL']
  return [...new Set(names)].map((name) => `CAP_${name}`).sort()
}

function toHealthcheck(check: NonNullable<ComposeService['healthcheck']>): Healthcheck {
  if (check.disable === true) return { Test: ['NONE'] }
  if (!['NONE', 'CMD', 'CMD-SHELL', ''].includes(check.test?.[0] ?? '')) {
    reject(positionOf(check, 'test'), 'a list must begin with CMD, CMD-SHELL or NONE')
  }
  return compact<Healthcheck>({
    Test: check.test,
    Interval: check.interval,
    Timeout: check.timeout,
    StartPeriod: check.start_period,
    StartInterval: check.start_interval,
    Retries: check.retries,
  })
}

function references(
  grants: readonly ComposeGrant[] = [],
  objects: ComposeProject['secrets'],
): { readonly name: string; readonly File: FileTarget }[] {
  const all = grants.map((grant) => {
    const { source = '', target, uid, gid, mode = 0o444 } = grant
    const File = { Name: target || source, UID: uid || '0', GID: gid || '0', Mode: mode }
    if (!/^\d+$/.test(File.UID + File.GID)) reject(positionOf(grant), 'uid and gid must be numbers')
    return { name: entryOf(objects, source)?.name ?? source, File }
  })
  return sortedBy(all, ({ name }) => name)
}

function toMount(mount: ComposeMount, project: ComposeProject): Mount {
  const { type, source, target = '', bind, tmpfs } = mount
  const at = positionOf(mount)
  if (type !== 'bind' && type !== 'volume' && type !== 'tmpfs') {
    reject(at, `the type ${type} is not supported; use bind, volume or tmpfs`)
  }
  if (!/^(?:\/|\{\{)/.test(target)) reject(at, 'the target must be an absolute path')
  if (type === 'tmpfs' && source) reject(at, 'a tmpfs has no source')

  const common = compact<Mount>({
    Type: type,
    Source: source,
    Target: target,
    ReadOnly: mount.read_only || undefined,
    Consistency: mount.consistency,
  })
  if (type === 'volume') return { ...common, ...volumeSource(mount, project) }
  if (type === 'tmpfs') {
    const Mode = project.isSwarmCompatible ? undefined : tmpfs?.mode
    return { ...common, ...(tmpfs && { TmpfsOptions: compact({ SizeBytes: tmpfs.size, Mode }) }) }
  }

  const BindOptions = compact<NonNullable<Mount['BindOptions']>>({
    Propagation: bind?.propagation,
    CreateMountpoint: bind?.create_host_path || undefined,
    NonRecursive: bind?.recursive === 'disabled' || undefined,
    ReadOnlyNonRecursive: bind?.recursive === 'writable' || undefined,
    ReadOnlyForceRecursive: bind?.recursive === 'readonly' || undefined,
  })
  return Object.keys(BindOptions).length === 0 ? common : { ...common, BindOptions }
}

/**
 * Returns the name and the options of a mount's named volume. Each node creates the volume from
 * these options when a task first needs it.
 */
function volumeSource({ source, volume }: ComposeMount, project: ComposeProject): Partial<Mount> {
  const declared = source ? entryOf(project.volumes, source) : undefined
  if (declared === undefined) return {}
  const driver = compact({ Name: declared.driver, Options: plainMap(declared.driver_opts) })
  const isOwn = !declared.external
  return {
    Source: declared.name,
    VolumeOptions: compact<NonNullable<Mount['VolumeOptions']>>({
      NoCopy: volume?.nocopy || undefined,
      Subpath: volume?.subpath,
      Labels: isOwn ? withNamespace(project, { ...declared.labels, ...volume?.labels }) : undefined,
      DriverConfig: isOwn && Object.keys(driver).length > 0 ? driver : undefined,
    }),
  }
}

/** The options that every tmpfs mount of an engine has anyway, so they get no warning. */
const defaultTmpfsOptions = ['', 'rw', 'noexec', 'nosuid', 'nodev']

function tmpfsMounts(service: ComposeService, diagnostics: Diagnostics): Mount[] {
  const at = positionOf(service, 'tmpfs')
  return (service.tmpfs ?? []).map((entry) => {
    const [Target = '', written = ''] = entry.split(':')
    if (!Target.startsWith('/')) reject(at, `${Target} must be an absolute path`)

    const options = written.split(',')
    let TmpfsOptions: Mount['TmpfsOptions'] = {}
    for (const option of options) {
      const SizeBytes = option.startsWith('size=') ? parseByteSize(option.slice(5)) : null
      if (SizeBytes !== null) TmpfsOptions = { ...TmpfsOptions, SizeBytes }
      else if (/^mode=0?[0-7]{1,4}$/.test(option)) {
        TmpfsOptions = { ...TmpfsOptions, Mode: Number.parseInt(option.slice(5), 8) }
      } else if (/^(?:exec|[ug]id=\d{1,10})$/.test(option)) {
        const Options: (readonly string[])[] = [...(TmpfsOptions.Options ?? []), option.split('=')]
        TmpfsOptions = { ...TmpfsOptions, Options }
      } else if (option !== 'ro' && !defaultTmpfsOptions.includes(option)) {
        diagnostics.warn(at, `ignored: ${option}; a tmpfs takes size, mode, uid, gid, ro and exec`)
      }
    }

    return {
      Type: 'tmpfs',
      Target,
      ...(options.includes('ro') && { ReadOnly: true }),
      TmpfsOptions,
    }
  })
}
