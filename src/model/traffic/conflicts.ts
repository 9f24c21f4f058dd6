// Finds a label that cannot work on its service. The API rejects such a spec.
import type { Cause } from '#mesh/base/mesh-error.ts'
import { declaresRoutes } from '../cluster/edge.ts'
import { httpLabel } from '../labels/http-label.ts'
import {
  canaryCheckLabel,
  canaryLabel,
  rebalanceLabel,
  scaleLabel,
  scaleTargetLabel,
  sleepIgnoreLabel,
  sleepLabel,
} from '../labels/traffic-labels.ts'
import type { ServiceView } from '../service.ts'
import { modeView } from '../service-mode.ts'
import { howToAllowReplicas, howToLabel } from '../volumes/mount-hints.ts'
import { classifyMounts, writesData, type ClassifiedMount } from '../volumes/mounts.ts'
import { effectiveSpecOf } from '../anonymous-volumes.ts'

/** A label that cannot work on its service, with the reason and a hint. */
export interface LabelConflict extends Required<Cause> {
  readonly label: string
}

type Obstacle = Required<Cause> | null
type Rule = (service: ServiceView) => Obstacle

/** Returns the first traffic label that cannot work on this service, or null. */
export function findLabelConflict(service: ServiceView): LabelConflict | null {
  for (const [label, rulesOfLabel] of Object.entries(rules)) {
    if (service.labels[label] === undefined) continue
    for (const rule of rulesOfLabel) {
      const obstacle = rule(service)
      if (obstacle !== null) return { label, ...obstacle }
    }
  }
  return null
}

/** Returns warnings about labels that work, but perhaps not as intended. An update repeats few of them. */
export function trafficWarnings(service: ServiceView, before: ServiceView | undefined): string[] {
  const { sleep, rebalances } = service.mesh.traffic
  const known = before === undefined ? [] : canaryWarnings(before)
  return [
    canaryWarnings(service).filter((text) => !known.includes(text)),
    sleep !== null && !before?.mesh.traffic.sleep
      ? "while the service sleeps, its timers and queue workers do not run, and it keeps only the files in named volumes and bind mounts; a prune on the engine's own socket deletes those volumes, unless it has --filter 'label!=mesh.task'"
      : [],
    rebalances === true && hasStickySessions(service)
      ? `${rebalanceLabel} moves no task with sticky sessions; \`meshctl service rebalance\` does`
      : [],
  ].flat()
}

/** Whether a client is meant to keep its task, by a cookie or by its address. */
export const hasStickySessions = ({ labels, mesh }: ServiceView): boolean =>
  Object.entries(labels).some(
    ([label, value]) => /^traefik\..*\.sticky\b/i.test(label) && value !== 'false',
  ) || [...mesh.ingress.values()].some(({ balance }) => balance === 'source-hash')

/** Returns why the tasks of a service cannot be moved start-first, or null. */
export function findMoveObstacle(service: ServiceView): Required<Cause> | null {
  const Spec = effectiveSpecOf(service.body)
  const mount = classifyMounts(Spec).find(
    (one) => writesData(one) || one.isColocated || (one.isBind && one.class !== 'disposable'),
  )
  if (mount !== undefined) {
    const why = `its tasks have ${mount.source} of their node mounted`
    return { why, hint: 'a volume moves with `meshctl volume move`' }
  }
  if (Spec.UpdateConfig?.Order === 'stop-first' && service.rollout.order === 'stop-first') {
    return { why: 'its update order is stop-first', hint: 'set the order start-first' }
  }
  return needsReplicas(service) ?? needsIngress(service)
}

function canaryWarnings(service: ServiceView): string[] {
  if (service.mesh.traffic.canary === null) return []
  const { UpdateConfig, EndpointSpec } = service.body.Spec
  return [
    UpdateConfig?.Order === 'stop-first'
      ? `the order stop-first is ignored, because ${canaryLabel} runs both versions at once`
      : [],
    writtenMountsOf(service).map(
      ({ source }) => `during a canary, both versions write to ${source} at once`,
    ),
    EndpointSpec?.Mode === 'dnsrr'
      ? 'with dnsrr, other services reach the tasks of a canary whatever its share is'
      : [],
  ].flat()
}

const writtenMountsOf = ({ body }: ServiceView): ClassifiedMount[] =>
  classifyMounts(effectiveSpecOf(body)).filter(writesData)

/** Finds a folder of the node to which the tasks write, and which no label declares shared. */
function findWrittenFolder(service: ServiceView): ClassifiedMount | undefined {
  return writtenMountsOf(service).find((mount) => mount.class === 'bind')
}

const needsReplicas: Rule = ({ body }) => {
  const { kind } = modeView(body.Spec.Mode)
  if (kind === 'replicated') return null
  return { why: `its mode is ${kind}`, hint: 'use the mode replicated' }
}

const needsIngress: Rule = ({ ports, template }) => {
  const port = ports.find(({ publishMode }) => publishMode === 'host')
  if (port !== undefined) {
    const why = `port ${port.publishedPort || port.targetPort} is published in mode host, and bypasses the ingress`
    return { why, hint: 'publish it in mode ingress' }
  }
  if (!template.networks.some(({ Target }) => Target === 'host')) return null
  return {
    why: 'its tasks are on the host network, where traffic bypasses the ingress',
    hint: 'use an overlay network and published ports',
  }
}

const needsRequests: Rule = ({ labels, mesh }) => {
  const hasHttpPort = [...mesh.ingress.values()].some(({ protocol }) => protocol === 'http')
  if (hasHttpPort || httpLabel in labels || declaresRoutes(labels)) return null
  return {
    why: 'the ingress sees requests only on routes and on ports with protocol=http or mesh.http',
    hint: 'add mesh.route, mesh.http, or mesh.ingress.PORT.protocol=http',
  }
}

const needsNoWrittenVolume: Rule = (service) => {
  const volume = writtenMountsOf(service).find((mount) => !mount.isBind)
  if (volume === undefined) return null
  return {
    why: `both versions would write to the volume ${volume.source} at once`,
    hint: `mount it read-only; if its data may be lost, ${howToLabel('mesh.volume.cache', volume.target, service.labels)}`,
  }
}

/** Several replicas write to their folders at once anyway, so they only get a warning. */
const needsNoKeptFolder: Rule = (service) => {
  const folder = findWrittenFolder(service)
  const { mode } = service
  if (folder === undefined || (mode.kind === 'replicated' && mode.replicas > 1)) return null
  return {
    why: `both versions would write to ${folder.source} at once`,
    hint: `mount it read-only; if every node has it and both may write, ${howToLabel('mesh.volume.shared', folder.target, service.labels)}`,
  }
}

const needsNoLocalFolder: Rule = (service) => {
  const folder = findWrittenFolder(service)
  if (folder === undefined) return null
  return {
    why: `${folder.source} holds data on one node, which further tasks would lack or share`,
    hint: howToAllowReplicas(folder.target, service.labels),
  }
}

const needsWayIn: Rule = ({ body, ports, labels, template }) => {
  if (body.Spec.EndpointSpec?.Mode === 'dnsrr') {
    return {
      why: 'with dnsrr, it has no address while it sleeps',
      hint: 'use the endpoint mode vip',
    }
  }
  if (ports.length > 0 || template.overlayIds.length > 0 || declaresRoutes(labels)) return null
  return {
    why: 'no traffic could wake it',
    hint: 'give it a route, a published port or an overlay network',
  }
}

const needsNoLocalVolume: Rule = ({ body }) => {
  const volume = classifyMounts(effectiveSpecOf(body)).find(
    (mount) => mount.class === 'kept' || (mount.class === 'replicated' && mount.isWritable),
  )
  if (volume === undefined) return null
  return {
    why: `its volume ${volume.source} holds data on one node, which further tasks would lack or share`,
    hint: `keep the data in another service; if it may be lost, ${howToLabel('mesh.volume.cache', volume.target, body.Spec.Labels)}`,
  }
}

const needsVirtualIp: Rule = ({ body, template }) => {
  if (body.Spec.EndpointSpec?.Mode === 'dnsrr') {
    return { why: 'with dnsrr, callers dial its tasks directly', hint: 'use the endpoint mode vip' }
  }
  if (template.overlayIds.length > 0) return null
  return { why: 'it is on no overlay network', hint: 'attach it to the network of its callers' }
}

const rules: Readonly<Record<string, readonly Rule[]>> = {
  [httpLabel]: [needsVirtualIp],
  [canaryLabel]: [needsReplicas, needsIngress, needsNoWrittenVolume, needsNoKeptFolder],
  [sleepLabel]: [needsReplicas, needsIngress, needsWayIn],
  [sleepIgnoreLabel]: [needsRequests],
  [scaleLabel]: [needsReplicas, needsNoLocalVolume, needsNoLocalFolder],
  [scaleTargetLabel('requests')]: [needsRequests],
  [scaleTargetLabel('concurrency')]: [needsRequests],
  [scaleTargetLabel('connections')]: [needsIngress],
  [rebalanceLabel]: [
    (service) => (service.mesh.traffic.rebalances ? findMoveObstacle(service) : null),
  ],
  [canaryCheckLabel]: [
    (service) =>
      service.mesh.traffic.canary?.checks === 'errors,latency' ? needsRequests(service) : null,
  ],
}
