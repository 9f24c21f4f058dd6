// Warnings for settings that Swarm accepts, but that have no effect or not the intended one.
import { clusterOf } from '#model/cluster/cluster.ts'
import { callersLabelWarnings } from '#model/calls/guard-warnings.ts'
import type { ContainerSpec } from '#model/container-spec.ts'
import { privilegedLabelsIn } from '#model/labels/container-options.ts'
import { cronPattern, scheduleLabel } from '#model/labels/schedule-labels.ts'
import type { ClusterView } from '#model/observed.ts'
import type { ApiWarning, CodedWarning } from '#model/warnings.ts'
import { serviceById, type ServiceView } from '#model/service.ts'
import { findPushedImage, pushedImageNotice } from '#model/images/image.ts'
import { trafficWarnings } from '#model/traffic/conflicts.ts'
import { coverageWarnings } from '#model/traffic/coverage.ts'
import { isLabelDescriptor } from '#manager/scheduler/spread.ts'
import { isZeroValue } from '../server/go-input.ts'
import { findLikelyMistakes } from './likely-mistakes.ts'

/** Returns the warnings that clients print after they have created or updated a service. */
export function specWarnings({ catalog }: ClusterView, service: ServiceView): ApiWarning[] {
  const denied = clusterOf(catalog)?.allowsPrivileged ? [] : privilegedLabelsIn(service.labels)
  const spreads = service.template.spreadDescriptors.filter((key) => !isLabelDescriptor(key))
  return [
    ...denied.map(
      (label) =>
        `${label} is ignored, because the cluster does not allow it; run \`meshctl cluster update --allow-privileged\`, then update the service with --force`,
    ),
    ...spreads.map(
      (key) =>
        `the preference spread=${key} is ignored, because it names neither node.labels.KEY nor engine.labels.KEY; tasks are spread over the nodes anyway`,
    ),
    ...taskWarnings(service),
    ...findLikelyMistakes(service.body.Spec),
    ...callersLabelWarnings(catalog, service),
    ...cronjobWarnings(service),
    ...trafficWarnings(service, serviceById(catalog, service.id)),
    ...coverageWarnings(catalog, service, serviceById(catalog, service.id)),
    ...listenWarnings(service, serviceById(catalog, service.id)),
    ...containerWarnings(service.body.Spec.TaskTemplate.ContainerSpec),
  ]
}

/**
 * Returns a notice if the service uses an image that was pushed to the cluster. A pushed image
 * hides the registry's, and may be older than the operator thinks.
 */
export function imageWarnings(
  { catalog }: ClusterView,
  { template: { image } }: ServiceView,
  nowMs: number,
): CodedWarning[] {
  const pushed = findPushedImage(catalog, image)
  if (pushed === undefined) return []
  return [{ Code: 'pushed-image', Text: pushedImageNotice(image, pushed.PushedAt, nowMs) }]
}

function taskWarnings({ body, template }: ServiceView): string[] {
  const resources = body.Spec.TaskTemplate.Resources?.Reservations?.GenericResources ?? []
  const warnings = resources.flatMap(({ NamedResourceSpec: named }) =>
    named
      ? `the named resource ${named.Kind}=${named.Value} is ignored, because a service can reserve only a number of units`
      : [],
  )
  const overlays = template.networks.filter(({ Target }) => template.overlayIds.includes(Target))
  if (overlays.some(({ DriverOpts }) => !isZeroValue(DriverOpts))) {
    warnings.push('DriverOpts are ignored on overlay networks')
  }
  if (!Number.isSafeInteger(body.Spec.TaskTemplate.ForceUpdate ?? 0)) {
    warnings.push(
      'ForceUpdate is rounded above 2^53, so `service update --force` replaces no task; set a smaller value',
    )
  }
  return warnings
}

/**
 * Returns a warning if a service has the labels of swarm-cronjob, a program that starts other
 * services on a schedule.
 */
function cronjobWarnings({ labels }: ServiceView): string[] {
  const hasLabels = Object.keys(labels).some((label) => label.startsWith('swarm.cronjob.'))
  if (!hasLabels || labels['swarm.cronjob.enable'] === 'false' || scheduleLabel in labels) return []
  const pattern = cronPattern.parse(labels['swarm.cronjob.schedule'] ?? '') ?? 'CRON'
  return [
    `the labels swarm.cronjob.* have no effect unless swarm-cronjob runs; meshd runs a service on a schedule by itself, with the mode replicated-job or global-job and the label ${scheduleLabel}="${pattern}"`,
  ]
}

/**
 * Returns a warning for each port that an update stops restricting to certain host addresses.
 * `docker stack deploy` drops the host address of a port, which `meshctl` has stored as a label.
 */
function listenWarnings({ body, labels }: ServiceView, before: ServiceView | undefined): string[] {
  const routed = (body.Endpoint.Ports ?? []).filter(({ PublishMode }) => PublishMode !== 'host')
  return [...new Set(routed.map(({ PublishedPort }) => PublishedPort))].flatMap((port) => {
    const label = `mesh.ingress.${port}.listen`
    const addresses = before?.labels[label]
    if (addresses === undefined || labels[label] !== undefined) return []
    return `port ${port} is no longer restricted to ${addresses}, because the update removes the label ${label}`
  })
}

function containerWarnings(spec: ContainerSpec): string[] {
  const { Healthcheck, Hosts = [], Privileges, Isolation = 'default', Mounts = [] } = spec
  const [test = ''] = Healthcheck?.Test ?? []
  const warnings = Hosts.filter((line) => !/\S\s+\S/.test(line)).map(
    (line) =>
      `the hosts entry ${JSON.stringify(line)} is ignored, because it needs an address and a name`,
  )
  if (spec.Env?.includes('')) warnings.push('the empty entry of Env is ignored')
  if (!['NONE', 'CMD', 'CMD-SHELL', ''].includes(test)) {
    warnings.push(
      'the health check is ignored, because its test does not begin with CMD or CMD-SHELL',
    )
  }
  if (!isZeroValue(Privileges?.CredentialSpec)) {
    warnings.push('CredentialSpec is ignored, because it applies only to Windows')
  }
  const isWindowsMount = Mounts.some(
    ({ Type, Target }) => Type === 'npipe' || /^(?:\w:|\\)/.test(Target),
  )
  if (Isolation !== 'default' || isWindowsMount) {
    warnings.push(
      `its ${isWindowsMount ? 'mounts need' : 'isolation needs'} Windows, so Linux nodes reject its tasks`,
    )
  }
  return warnings
}
