// The risks of the kind `data`: changes that would part a service from its data.
import type { ChangeRisk } from './risk.ts'
import { namespaceLabel, type ServiceSpec } from '../docker.ts'
import { nodeById, nodesOf } from '../node.ts'
import type { ClusterView } from '../observed.ts'
import { serviceByName, type ServiceView } from '../service.ts'
import { effectiveSpecOf, mountAt } from '../anonymous-volumes.ts'
import { howToAllowReplicas } from '../volumes/mount-hints.ts'
import { classifyMounts, colocatedSourcesOf, writesData } from '../volumes/mounts.ts'
import { findOwnVolume, isOnSharedStorage, volumesNamed } from '../volumes/volume.ts'
import { findUnsatisfied } from '../cluster/constraint.ts'
import { cleanPath } from '../formats/posix-path.ts'
import { withKeptFolders } from '../volumes/kept-folders.ts'
import {
  optionsKeyOf,
  otherOptionsRemedy,
  plainOptionsKey,
  wantedDriverOf,
} from '../volumes/options.ts'

/** Finds the risks of giving a service this spec. It need not exist yet. */
export function findDataRisks(view: ClusterView, spec: ServiceSpec): ChangeRisk[] {
  const current = serviceByName(view.catalog, spec.Name)
  return [
    ...(current ? replicaRisks(view, current, spec) : []),
    ...optionRisks(view, current, spec),
  ]
}

const dataRisk = (spec: ServiceSpec, source: string, text: string, remedy: string): ChangeRisk => ({
  kind: 'data',
  id: `data:${source}:${spec.Labels?.[namespaceLabel] ?? spec.Name}`,
  text,
  remedy,
})

const replicasOf = ({ Mode }: ServiceSpec): number => Mode?.Replicated?.Replicas ?? 1

/** A service that already has several replicas has accepted the risk. */
function replicaRisks(view: ClusterView, current: ServiceView, spec: ServiceSpec): ChangeRisk[] {
  if (replicasOf(current.body.Spec) > 1 || replicasOf(spec) <= 1) return []

  // The mounts that a single replica would keep are those that further replicas lack.
  const single = effectiveSpecOf({ ...current.body, Spec: { ...spec, Mode: { Replicated: {} } } })
  const mounts = withKeptFolders(view.catalog, current, classifyMounts(single, 1, current.id))
  const { Constraints = [] } = spec.TaskTemplate.Placement ?? {}
  const nodes = nodesOf(view.catalog).filter((it) => findUnsatisfied(it, Constraints) === undefined)
  return mounts.flatMap((mount) => {
    const { source, target, isPerSlot } = mount
    if (mount.class !== 'kept' || isPerSlot || !writesData(mount)) return []
    const own = findOwnVolume(volumesNamed(view.catalog, source), spec.Name)
    if (!own?.home || isOnSharedStorage(own.body)) return []
    // Replicas on one node share its volumes and folders, but no anonymous volume.
    const written = mountAt(spec.TaskTemplate, cleanPath(target))?.Source
    if (written && nodes.every(({ id }) => id === own.home)) return []
    // Co-located replicas that were scaled down by hand have shared it before.
    const wasShared = colocatedSourcesOf(current.body.Spec).includes(written ?? '')
    if (mount.isColocated && wasShared) return []

    const home = nodeById(view.catalog, own.home)?.name ?? 'another node'
    const data = `the data in ${target} (${source} on ${home})`
    if (mount.isColocated) {
      const text = `the replicas of ${spec.Name} would all write to ${data}, which corrupts a database`
      return dataRisk(spec, source, text, 'keep one replica, unless the program allows that')
    }
    const text = `further replicas of ${spec.Name} would not share ${data}, and could start empty`
    const remedy = `keep one replica; ${howToAllowReplicas(target, spec.Labels)}`
    return dataRisk(spec, source, text, remedy)
  })
}

/** An engine keeps the options of a volume that exists, so its node would refuse the task. */
function optionRisks(
  { catalog, observed }: ClusterView,
  current: ServiceView | undefined,
  spec: ServiceSpec,
): ChangeRisk[] {
  const classified = classifyMounts(spec, 1, current?.id)
  const former = current?.template.settings.Mounts ?? []
  return (spec.TaskTemplate.ContainerSpec.Mounts ?? []).flatMap((mount, index) => {
    const wanted = wantedDriverOf(mount)
    const [before] = former.filter(({ Source }) => Source === mount.Source).map(wantedDriverOf)
    // A mount without options takes the volume as it is, unless its stack has just dropped them.
    const hasDropped = before !== undefined && mount.VolumeOptions?.Labels?.[namespaceLabel]
    if (mount.Type !== 'volume' || (wanted === undefined && !hasDropped)) return []
    if (JSON.stringify(wanted ?? {}).includes('{{')) return []

    const name = classified[index]?.source ?? ''
    const homes = volumesNamed(catalog, name).filter(({ home }) => home !== null)
    const own = findOwnVolume(homes, spec.Name)
    // Another service may have a volume of this name elsewhere, with options of its own.
    const nodes = own?.home ? [own.home] : [...observed.volumes.keys()]
    const keys = nodes.flatMap((id) => {
      const record = observed.volumes.get(id)?.get(name)
      return record?.exists === true ? (record.optionsKey ?? plainOptionsKey) : []
    })
    const differs = (key: number): boolean => key !== optionsKeyOf(wanted ?? {})
    const isChanged = before === undefined || differs(optionsKeyOf(before))
    if (keys.length === 0 || !(isChanged ? keys.some(differs) : keys.every(differs))) return []

    const text = `volume ${name} exists with other options than ${spec.Name} asks for, and no task would start on it`
    return dataRisk(spec, name, text, otherOptionsRemedy(name))
  })
}
