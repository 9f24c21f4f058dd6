// The rules for kept volumes, for their moves and restores, and for the volumes that images declare.
import { quote } from '#mesh/base/mesh-error.ts'
import { observedNodes, type Examination } from '#model/diagnosis/observations.ts'
import type { Finding } from '#model/diagnosis/report.ts'
import { countOf, listOf, namesOf } from '#model/formats/words.ts'
import {
  checkDataRollbacks,
  checkSetAsideCopies,
  checkSparedRestorePoints,
} from '#model/diagnosis/restore-point-rules.ts'
import { checkTransfers } from '#model/diagnosis/transfer-rules.ts'
import { nodeById, nodesOf } from '#model/node.ts'
import type { ClusterView } from '#model/observed.ts'
import {
  activeServicesOf,
  releaseNumberOf,
  servicesOf,
  stackOfService,
  type ServiceView,
} from '#model/service.ts'
import { tasksOfService } from '#model/task.ts'
import { isNodeLost } from '#model/volumes/copies.ts'
import { usesByName } from '#model/volumes/users.ts'
import { isCacheOfImage } from '#model/anonymous-volumes.ts'
import { howToKeep, howToLabel } from '#model/volumes/mount-hints.ts'
import { isKeptFolder } from '#model/volumes/kept-folders.ts'
import { membersOf } from '#model/volumes/members.ts'
import { copiesOf, reportVolumes, type VolumeReport } from '#model/volumes/report.ts'
import { findImmovable, groupOf } from '#model/volumes/transfer-groups.ts'
import { servicesOfVolume } from '#model/volumes/users.ts'
import { findDataFault, volumesNamed, volumesOf } from '#model/volumes/volume.ts'
import { describeWait, findVolumeProblem } from '../homes/locate.ts'
import { describeLostHome } from '../homes/lost-home.ts'
import { scratchTransferPass } from '../orchestrator/dry-run/dry-run.ts'
import { pickDestination } from '../transfers/destination.ts'
import { distinct, gapOf, type DoctorCheck } from './check.ts'
import { undecided, type Condition, type HealthFacts, type Verdict } from './condition.ts'
import { clusterOf } from '#model/cluster/cluster.ts'
import { hasChosen } from '#model/deploy-notes.ts'
import { howToJoin, mountsToColocate } from '#model/volumes/colocation.ts'
import type { ClassifiedMount } from '#model/volumes/mounts.ts'
import { findDataRisks } from '#model/access/data-risks.ts'

const keptVolumes = (view: ClusterView): VolumeReport[] =>
  reportVolumes(view, findVolumeProblem).filter(({ Kind }) => Kind === 'kept')

/** Reports the problems of the kept volumes, and of their moves and restores, to the doctor. */
export const volumesCheck: DoctorCheck = {
  name: 'volumes',
  needsManager: true,
  findings(examination) {
    const { view, nowMs } = examination
    const kept = keptVolumes(view)

    // The volumes that wait for one node share a finding.
    const summarized = new Set<string>()
    const lostHomes = nodesOf(view.catalog).flatMap(({ id, name }): Finding[] => {
      const lost = describeLostHome(view, id)
      if (lost === null) return []
      for (const volumeId of lost.volumeIds) summarized.add(volumeId)
      const what = `without ${name}, ${lost.what}`
      return [{ severity: 'error', nodes: [name], what, hint: lost.hint, hasMainRemedy: true }]
    })

    const others = kept.filter(({ ID }) => !summarized.has(ID))
    const problems = others.flatMap(({ Problems }) =>
      Problems.map((it) => ({
        severity: it.Severity,
        nodes: it.Nodes,
        what: it.Problem,
        hint: it.Remedy,
      })),
    )
    const crowded = activeServicesOf(view.catalog).flatMap((service) =>
      membersOnOneNode(view, service),
    )
    const unkept = [...filesInImageVolumes(examination), ...volumesWithOtherOptions(view)]
    return [
      ...lostHomes,
      ...problems,
      ...checkTransfers(kept, nowMs),
      ...checkDataRollbacks(view.catalog),
      ...checkSparedRestorePoints(view),
      ...checkSetAsideCopies(view),
      ...crowded,
      ...unkept,
      ...replicasWithoutHome(view),
    ].map((finding) => ({
      ...finding,
      followsOutage: finding.severity === 'error',
    }))
  },
  notes: ({ view }) => noteCopiedFolders(view),
  gaps(examination) {
    const { view, nodes } = examination
    const silent = namesOf(nodes.filter(({ result }) => result.kind !== 'observed'))
    const away = keptVolumes(view).flatMap(({ Name, Home }) => (silent.includes(Home) ? Name : []))
    const unread = imageVolumesOf(examination).filter(({ hasFiles }) => hasFiles === undefined)
    return [
      ...gapOf('', away, 'its home was not checked'),
      ...gapOf("the image's VOLUME of", distinct(unread, 'name'), 'its node did not read it'),
    ]
  },
  summary(examination) {
    const kept = keptVolumes(examination.view).length
    const ofImages = imageVolumesOf(examination).length
    const counts = [
      ...(kept > 0 ? [countOf(kept, 'kept volume')] : []),
      ...(ofImages > 0 ? [countOf(ofImages, 'anonymous volume')] : []),
    ]
    return counts.length > 0 ? counts.join(', ') : { skipped: 'there is no kept volume' }
  },
}

/** Finds the services whose next task its node would refuse. A task that runs is left alone. */
const volumesWithOtherOptions = (view: ClusterView): Finding[] =>
  activeServicesOf(view.catalog)
    .flatMap(({ body }) => findDataRisks(view, body.Spec))
    .map(({ text, remedy = '' }) => ({ severity: 'warning', nodes: [], what: text, hint: remedy }))

/** Finds the services of a stack whose replicas should share their data, and still have the placement of 1.4. */
function replicasWithoutHome(view: ClusterView): Finding[] {
  const { catalog } = view
  if (clusterOf(catalog)?.keepsVolumes === false) return []
  const deployed = activeServicesOf(catalog).filter(
    ({ body: { Spec, OneOff } }) =>
      releaseNumberOf(Spec) > 0 && !hasChosen(Spec, 'swarm') && !OneOff,
  )
  return [...Map.groupBy(deployed, stackOfService).values()].flatMap((services) => {
    const specs = services.map(({ body }) => body.Spec)
    return services.flatMap(({ id, name, body }): Finding[] => {
      const isApart = ({ source, isColocated }: ClassifiedMount): boolean =>
        !isColocated && !volumesNamed(catalog, source).some((it) => it.body.IsShared)
      const mount = mountsToColocate(body.Spec, specs).find(isApart)
      if (mount === undefined) return []

      const tasks = tasksOfService(catalog, id).filter(({ isRunnable }) => isRunnable)
      const names = tasks.flatMap(({ node }) => nodeById(catalog, node ?? '')?.name ?? [])
      const filled = copiesOf(view, mount.source).filter(({ record }) => record.hasData)
      const nodes = [...new Set([...names, ...filled.map(({ node }) => node.name)])].sort()
      return [describeMissingHome(name, mount, nodes)]
    })
  })
}

/** @param nodes - Those that run a replica, or report files. No node reports a folder without a home. */
function describeMissingHome(
  service: string,
  { source, isBind }: ClassifiedMount,
  nodes: string[],
): Finding {
  const fact = `the replicas of ${service} have no home for ${source}`
  if (nodes.length > 1) {
    const what = `${fact}, so each node has files of its own`
    return { severity: 'warning', nodes, what, hint: howToJoin(source) }
  }

  const what = `${fact}, so a replica on another node would not have its files`
  const hint = isBind
    ? `if other nodes have files in ${source}, move them to the node of the replicas; then deploy its stack again`
    : `deploy its stack again; if this finding stays, ${howToJoin(source)}`
  return { severity: 'warning', nodes, what, hint }
}

/** Most folders that the note about their other copies names. */
const maxNotedFolders = 5

/** Names the kept folders that other nodes have files in too, as if something synchronized them. */
function noteCopiedFolders(view: ClusterView): string[] {
  const copied = keptVolumes(view).flatMap(({ Name, Home, Services, Copies }) => {
    const others = Copies.filter(({ Kind, HasData }) => Kind === 'stray' && HasData)
    if (!isKeptFolder(Name) || Home === '' || Services.length === 0 || others.length === 0) {
      return []
    }
    const nodes = listOf(others.map(({ Node }) => Node))
    const target = usesByName(view.catalog).get(Name)?.[0]?.mount.target ?? ''
    return `${Name} keeps ${listOf(Services)} on ${Home}, but has files on ${nodes} too; move those that it needs to ${Home}, or if every node has the same data, ${howToLabel('mesh.volume.shared', target)}`
  })
  const more = copied.length - maxNotedFolders
  if (more <= 0) return copied
  return [
    ...copied.slice(0, maxNotedFolders),
    `other nodes also have ${countOf(more, 'further folder')}; see \`meshctl volume inspect\``,
  ]
}

/**
 * Lists the volumes that running tasks have only because of their images, without the caches. `hasFiles`
 * is undefined unless the task's own node has read the volume.
 */
function imageVolumesOf(examination: Examination) {
  const { catalog } = examination.view
  const declared = servicesOf(catalog).flatMap(({ id, name, labels }) =>
    tasksOfService(catalog, id)
      .filter(({ isRunnable, state }) => isRunnable && state === 'running')
      .flatMap((task) =>
        (task.body.ImageVolumes ?? []).map((path) => ({ name, labels, task, path })),
      )
      .filter(({ path }) => !isCacheOfImage(labels, path)),
  )
  if (declared.length === 0) return []

  const nodes = new Map(observedNodes(examination).map((node) => [node.id, node]))
  return declared.map(({ name, labels, task, path }) => {
    const node = nodes.get(task.node ?? '')
    const seen = node?.observation.imageVolumes.find(
      (it) => it.task === task.id && it.path === path,
    )
    return { name, labels, path, node: node?.name ?? '', hasFiles: seen?.hasFiles }
  })
}

/** Warns once for each service and folder whose files the next task would lack. */
function filesInImageVolumes(examination: Examination): Finding[] {
  const filled = imageVolumesOf(examination).filter(({ hasFiles }) => hasFiles)
  const groups = Map.groupBy(filled, ({ name, path }) => `${name} ${path}`)
  return [...groups.values()].flatMap((group) =>
    group.slice(0, 1).map(({ name, labels, path }): Finding => ({
      severity: 'warning',
      nodes: distinct(group, 'node'),
      what: `${name} has files in ${quote(path)} that its next task will not have`,
      why: 'its image declares a VOLUME there, and the service mounts no volume at that path',
      hint: `save the files first, because a new mount replaces the task; then ${howToKeep(name, labels, path)}`,
    })),
  )
}

/**
 * Warns if members of a service share a node, while a node without a member could take one. It names
 * one move at a time, because that move may use up the free node.
 */
function membersOnOneNode(view: ClusterView, service: ServiceView): Finding[] {
  const settled = membersOf(view, service)
    .flatMap(({ volumes }) => volumes.slice(0, 1))
    .filter(({ body }) => body.Transfer === undefined)

  for (const [id, volumes] of Map.groupBy(settled, ({ home }) => home)) {
    const home = nodeById(view.catalog, id ?? '')
    if (volumes.length < 2 || home === undefined || isNodeLost(view, home.id)) continue
    const movable = volumes.find((volume) => findImmovable(view.observed, volume) === null)
    if (movable === undefined) continue
    const group = groupOf(view.catalog, movable)
    const free = pickDestination(scratchTransferPass(view, group), group, [])
    if ('reason' in free) continue

    const what = `${volumes.length} replicas of ${service.name} have their volumes on ${home.name} (${listOf(namesOf(volumes))}), so they would be lost together`
    const hint = `meshctl volume move ${movable.name} ${free.name}`
    return [{ severity: 'warning', nodes: [home.name], what, hint }]
  }
  return []
}

/**
 * Returns an alert for each move or restore of a volume that does not end. A move that has failed
 * was reported to the command that started it, or leaves a task waiting.
 */
export function stuckTransfers({ view, nowMs }: HealthFacts): Condition[] {
  if (volumesOf(view.catalog).every(({ body }) => body.Transfer === undefined)) return []
  return reportVolumes(view, findVolumeProblem).flatMap((volume) => {
    const { Reference: id, Name: subject, Transfer } = volume
    if (Transfer === undefined) return []
    const what = `the ${Transfer.Cause} of volume ${subject} does not end`
    return checkTransfers([volume], nowMs).map((it) => ({
      ...it,
      kind: 'volume-stuck',
      id,
      subject,
      what,
    }))
  })
}

/**
 * Reports the loss of data before a task needs it, as for a service that sleeps or is stopped, or for a job
 * between its runs. A task that cannot be placed has its own alert.
 */
export function lostVolumes(view: ClusterView): Verdict[] {
  const { catalog, observed } = view
  return volumesOf(catalog).flatMap((volume): Verdict[] => {
    const { id, name, home, body } = volume
    if (home === null) return []
    const record = observed.volumes.get(home)?.get(name)
    const fault = record && findDataFault(volume, record)
    const services = fault === null ? [] : servicesOfVolume(catalog, body)
    if (services.length === 0) return []
    const tasks = services.flatMap((service) => tasksOfService(catalog, service.id))
    const isAwaited = tasks.some(({ isRunnable, node }) => isRunnable && node === null)
    const problem = fault === undefined || isAwaited ? null : findVolumeProblem(view, volume)
    if (problem === null || problem.kind !== fault?.kind) return [undecided('volume-lost', id)]
    const what = `volume ${name} of ${listOf(namesOf(services))} does not have its data`
    const cause = { why: describeWait(view, volume, problem), hint: problem.hint }
    return [{ kind: 'volume-lost', id, subject: name, severity: 'error', what, ...cause }]
  })
}
