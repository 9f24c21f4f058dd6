// Derives the job of `meshctl run` from a service: the same container, without any way for traffic to reach it.
import type { CatalogReader } from '#mesh/catalog/types.ts'
import { effectiveSpecOf } from '#model/anonymous-volumes.ts'
import { isDataPath } from '#model/data-paths.ts'
import { clusterOf } from '#model/cluster/cluster.ts'
import type { Mount } from '#model/container-spec.ts'
import { quotedBraces } from '#model/container-template.ts'
import { namespaceLabel, type OneOff, type ServiceSpec, type TaskSpec } from '#model/docker.ts'
import { containsPath } from '#model/formats/posix-path.ts'
import { isJob, visibleSlot } from '#model/jobs/job.ts'
import type { OneOffRequest } from '#model/responses/extensions.ts'
import { meansSecret } from '#model/secrets/secret-variables.ts'
import { oneOffsOf, servicesOf, type ServiceView } from '#model/service.ts'
import { isScaledToZero } from '#model/service-mode.ts'
import { hasRun, newestFirst, tasksOfService, type TaskView } from '#model/task.ts'
import { withKeptFolders } from '#model/volumes/kept-folders.ts'
import { classifyMounts, writesData, type ClassifiedMount } from '#model/volumes/mounts.ts'
import { mountsOfSlots } from '#model/volumes/users.ts'
import { findOwnVolume, volumesNamed } from '#model/volumes/volume.ts'

/** A one-off that is not stored yet. */
export interface OneOffPlan {
  readonly spec: ServiceSpec
  readonly oneOff: OneOff
  /** The targets of the mounts that outlast a container. */
  readonly lastingPaths: readonly string[]
  /** Those of them that the one-off may only read, because `writer` may be writing to them. */
  readonly readOnlyPaths: readonly string[]
  /** The name of a service that may write to that data: its own, or else another. Null if none may. */
  readonly writer: string | null
}

/** The labels that a one-off inherits: those of other programs, and those about its container, data and callers. */
const inheritedLabel =
  /^(?!mesh\.|meshd\.import|traefik\.)|^mesh\.(?:container\.(?!publish$)|volume\.|backup|callers$|allow-privileged$)/i

/** Plans a one-off of `service`, whose own id will be `id`. */
export function planOneOff(
  catalog: CatalogReader,
  service: ServiceView,
  request: OneOffRequest,
  id: string,
): OneOffPlan {
  const spec = effectiveSpecOf(service.body)
  const model = modelTaskOf(catalog, service)
  const slot = (model && visibleSlot(model.body)) ?? (isJob(spec.Mode) ? 0 : 1)
  const data = planData(catalog, service, slot, request)
  const inherited = Object.entries(service.labels).filter(([label]) => inheritedLabel.test(label))

  const { Networks, Resources, Placement, Runtime } = spec.TaskTemplate
  const { GenericResources } = Resources?.Reservations ?? {}
  const pin = data.isPinned && model ? [`node.id==${model.node}`] : []
  return {
    spec: {
      Name: `${service.name.slice(0, 50)}-run-${id.slice(0, 8)}`,
      Labels: {
        ...Object.fromEntries(inherited),
        ...(data.cachePaths.length > 0 && { 'mesh.volume.cache': data.cachePaths.join(',') }),
      },
      Mode: { ReplicatedJob: { MaxConcurrent: 1, TotalCompletions: 1 } },
      EndpointSpec: { Mode: 'dnsrr' },
      TaskTemplate: {
        ContainerSpec: { ...containerOf(spec, request), Mounts: data.mounts },
        ...(Runtime && { Runtime }),
        ...(Networks && { Networks: Networks.map(({ Aliases: _names, ...network }) => network) }),
        Resources: {
          ...Resources,
          Reservations: { ...(GenericResources && { GenericResources }) },
        },
        Placement: { ...Placement, Constraints: [...(Placement?.Constraints ?? []), ...pin] },
        RestartPolicy: { Condition: 'none' },
        // The output is for its client alone, as that of `exec` is.
        LogDriver: { Name: 'none' },
      },
    },
    oneOff: {
      ServiceID: service.id,
      ServiceName: service.name,
      Slot: slot,
      ...(model?.node && { NodeID: model.node }),
      ...(data.isOnlyWriter && { IsOnlyWriter: true }),
    },
    lastingPaths: data.lastingPaths,
    readOnlyPaths: data.readOnlyPaths,
    writer: data.writer,
  }
}

/** How a one-off reaches the data of its service. */
interface OneOffData extends Pick<OneOffPlan, 'lastingPaths' | 'readOnlyPaths' | 'writer'> {
  readonly mounts: Mount[]
  /** The targets of the mounts to which the one-off must give no home. */
  readonly cachePaths: readonly string[]
  /** Whether the service has data, and nothing else writes to it. */
  readonly isOnlyWriter: boolean
  /** Whether it must run on the node of the service's task, because no home leads it to the data. */
  readonly isPinned: boolean
}

/** Decides which mounts of `slot` a one-off may write to, and how it finds their node. */
function planData(
  catalog: CatalogReader,
  service: ServiceView,
  slot: number,
  { Writable }: OneOffRequest,
): OneOffData {
  const spec = effectiveSpecOf(service.body)
  const classified = classifyMounts(spec, slot, service.id)
  const disposable = classified.filter((it) => it.class === 'disposable')
  const lasting = withKeptFolders(catalog, service, classified).filter(
    (it) => it.class !== 'disposable',
  )

  // Only a person may give data a second writer.
  const written = classified.filter(mayHoldDatabase)
  const writer = written.length > 0 ? findWriter(catalog, service, written) : null
  const readOnlyPaths = writer === null || Writable ? [] : targetsOf(written)
  const mounts = (spec.TaskTemplate.ContainerSpec.Mounts ?? []).map((mount, index) => ({
    ...mount,
    ...(mount.Source && { Source: classified[index]?.source ?? mount.Source }),
    ...(readOnlyPaths.includes(mount.Target) && { ReadOnly: true }),
  }))

  const local = lasting.filter((it) => it.class !== 'shared' && isDataPath(it.source))
  const homeless = local.filter((mount) => !hasHome(catalog, service, mount))
  return {
    mounts,
    lastingPaths: targetsOf(lasting),
    readOnlyPaths,
    cachePaths: targetsOf([...homeless, ...disposable]),
    writer,
    isOnlyWriter: written.length > 0 && writer === null,
    isPinned: local.length > 0 && homeless.length === local.length,
  }
}

/** Whether a mount writes data, or to a volume by the engine's path for it, which is never kept. */
const mayHoldDatabase = (mount: ClassifiedMount): boolean =>
  writesData(mount) || (mount.isWritable && mount.source.startsWith('/var/lib/docker/volumes/'))

const targetsOf = (mounts: readonly ClassifiedMount[]): string[] => mounts.map((it) => it.target)

const rank = (task: TaskView): number => (task.state === 'running' ? 0 : hasRun(task) ? 1 : 2)

/** Returns the task whose slot and node a one-off takes: one that runs, or else the last that has run. */
function modelTaskOf(catalog: CatalogReader, { id }: ServiceView): TaskView | undefined {
  const tasks = newestFirst(tasksOfService(catalog, id)).filter(({ node }) => node !== null)
  return tasks.sort((left, right) => rank(left) - rank(right) || left.slot - right.slot)[0]
}

/** Names a service that may write to these mounts of `service`, or below them. */
function findWriter(
  catalog: CatalogReader,
  service: ServiceView,
  mounts: readonly ClassifiedMount[],
): string | null {
  if (!isIdle(catalog, service)) return service.name

  const isSameData = (other: ClassifiedMount): boolean =>
    mounts.some(
      ({ source, isBind }) => isBind === other.isBind && containsPath(source, other.source),
    )
  const writes = (other: ServiceView): boolean =>
    mountsOfSlots(other, mayHoldDatabase).some(isSameData) && !isIdle(catalog, other)
  return servicesOf(catalog).find(writes)?.name ?? null
}

/** Whether nothing of a service writes, or is about to. A service that sleeps or crashes may start at any time. */
function isIdle(catalog: CatalogReader, service: ServiceView): boolean {
  if (!isScaledToZero(service.mode) && !isJob(service.body.Spec.Mode)) return false
  const writers = [service, ...oneOffsOf(catalog, service.id).filter(hasWritableMount)]
  return writers.every(({ id }) => tasksOfService(catalog, id).every(({ hasEnded }) => hasEnded))
}

/** Whether a one-off can write to any mount. `mayHoldDatabase` would miss data without a home, which its label calls a cache. */
const hasWritableMount = ({ body }: ServiceView): boolean =>
  body.Spec.TaskTemplate.ContainerSpec.Mounts?.some(({ ReadOnly }) => !ReadOnly) === true

function hasHome(
  catalog: CatalogReader,
  { name, mode }: ServiceView,
  mount: ClassifiedMount,
): boolean {
  if (clusterOf(catalog)?.keepsVolumes === false) return false
  const isListed = findOwnVolume(volumesNamed(catalog, mount.source), name) !== undefined
  const getsHome = mount.class === 'kept' && !(mount.isBind && isScaledToZero(mode))
  return getsHome || (isListed && ['kept', 'replicated'].includes(mount.class))
}

const nameOf = (entry: string): string => entry.replace(/=.*/s, '')

/** Returns a variable of the request as a template. It arrives as written, unless it reads a secret. */
const templateOf = (entry: string): string =>
  meansSecret(entry.slice(nameOf(entry).length + 1)) ? entry : entry.replaceAll('{{', quotedBraces)

/** Returns the container without what would attract traffic: its host name is a name in DNS, and proxies read its labels. */
function containerOf(
  { Labels: serviceLabels, TaskTemplate }: ServiceSpec,
  { Cmd, Entrypoint, Env = [], User, WorkingDir, Tty = false }: OneOffRequest,
): TaskSpec['ContainerSpec'] {
  const { Hostname: _name, Labels: _labels, ...container } = TaskTemplate.ContainerSpec
  const stack = serviceLabels?.[namespaceLabel]
  const replaced = new Set(Env.map(nameOf))
  return {
    ...container,
    ...(stack !== undefined && { Labels: { [namespaceLabel]: stack } }),
    ...(Entrypoint && { Command: Entrypoint }),
    // As in Compose, another entrypoint does not get the service's own command.
    ...((Cmd.length > 0 || Entrypoint) && { Args: Cmd }),
    Env: [
      ...(container.Env ?? []).filter((entry) => !replaced.has(nameOf(entry))),
      ...Env.map(templateOf),
    ],
    ...(User && { User }),
    ...(WorkingDir && { Dir: WorkingDir }),
    TTY: Tty,
    OpenStdin: true,
    Healthcheck: { Test: ['NONE'] },
  }
}
