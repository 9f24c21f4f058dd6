import type { ApiExplanation } from '#model/responses/extensions.ts'
import type { ApiNetwork, ApiService } from '#model/responses/objects.ts'
import type { ApiTrafficStatus } from '#model/responses/traffic.ts'
import type { UpdateConfig } from '#model/docker.ts'
import { dataKinds } from '#model/secrets/data-object.ts'
import { referencesOf } from '#model/secrets/data-reference.ts'
import { humanBytes } from '#model/formats/units.ts'
import { capitalize, genericResourceLines, labelLines, titled } from './format.ts'
import { jobLines } from './job-status.ts'
import { waitingLines } from './task-listing.ts'
import { trafficLines } from './traffic-status.ts'

interface ServiceDiagnostics {
  readonly explanation: ApiExplanation
  /** The lines about published ports that nodes could not bind. */
  readonly closed: readonly string[]
  /** The overlay networks, for their names. */
  readonly networks: readonly ApiNetwork[]
  readonly traffic?: ApiTrafficStatus | null
}

/** Formats `service inspect --pretty`: the spec, unbound ports, and why tasks are pending. */
export function prettyService(service: ApiService, diagnostics: ServiceDiagnostics): string {
  const { Spec } = service
  const lines = [
    '',
    `ID:\t\t${service.ID}`,
    `Name:\t\t${Spec.Name}`,
    ...labelLines('Labels:', Spec.Labels),
    ...modeLines(service),
    ...(service.Inactive === undefined ? [] : [`Stopped:\t${service.Inactive}`]),
    ...(service.JobStatus === undefined ? statusLines(service) : jobLines(service)),
    ...trafficLines(diagnostics.traffic ?? null),
    ...placementLines(service),
    ...configLines('UpdateConfig:', Spec.UpdateConfig),
    ...configLines('RollbackConfig:', Spec.RollbackConfig),
    ...containerLines(service),
    ...dataLines(service),
    ...resourceLines(service),
    ...restartLines(service),
    ...networkLines(service, diagnostics.networks),
    ...portLines(service),
    ...diagnostics.closed,
    ...waitingLines(diagnostics.explanation),
    '',
  ]
  return `${lines.join('\n')}\n`
}

function modeLines({ Spec }: ApiService): string[] {
  if (Spec.Mode?.Global !== undefined) return ['Service Mode:\tGlobal']
  if (Spec.Mode?.GlobalJob !== undefined) return ['Service Mode:\tGlobal Job']
  if (Spec.Mode?.ReplicatedJob !== undefined) {
    const { MaxConcurrent, TotalCompletions } = Spec.Mode.ReplicatedJob
    return [
      'Service Mode:\tReplicated Job',
      ` Completions:\t${TotalCompletions}`,
      ` Max Concurrent:\t${MaxConcurrent}`,
    ]
  }
  return ['Service Mode:\tReplicated', ` Replicas:\t${Spec.Mode?.Replicated?.Replicas ?? 1}`]
}

function statusLines({ UpdateStatus: status }: ApiService): string[] {
  if (status === undefined) return []
  const { State, StartedAt, CompletedAt, Message } = status
  return [
    'UpdateStatus:',
    ` State:\t\t${State}`,
    ...(StartedAt === undefined ? [] : [` Started:\t${StartedAt}`]),
    ...(CompletedAt === undefined ? [] : [` Completed:\t${CompletedAt}`]),
    ` Message:\t${Message ?? ''}`,
  ]
}

function configLines(title: string, config: UpdateConfig | undefined): string[] {
  if (config === undefined) return []
  const { Parallelism = 1, Delay = 0, Monitor = 0, MaxFailureRatio = 0 } = config
  return [
    title,
    ` Parallelism:\t${Parallelism}`,
    ...(Delay === 0 ? [] : [` Delay:\t\t${Delay / 1e9}s`]),
    ` On failure:\t${config.FailureAction ?? 'pause'}`,
    ` Monitoring Period: ${Monitor / 1e9}s`,
    ` Max failure ratio: ${MaxFailureRatio}`,
    ` Update order:      ${config.Order ?? 'stop-first'}`,
  ]
}

function placementLines({ Spec }: ApiService): string[] {
  const { Constraints = [], Preferences = [], MaxReplicas = 0 } = Spec.TaskTemplate.Placement ?? {}
  const spreads = Preferences.map(({ Spread }) => `spread=${Spread?.SpreadDescriptor ?? ''}`)
  return [
    'Placement:',
    ...(Constraints.length === 0 ? [] : [` Constraints:\t[${Constraints.join(' ')}]`]),
    ...(spreads.length === 0 ? [] : [` Preferences:\t[${spreads.join(' ')}]`]),
    ...(MaxReplicas === 0 ? [] : [` Max Replicas Per Node:\t${MaxReplicas}`]),
  ]
}

function containerLines({ Spec }: ApiService): string[] {
  const { Image, Command, Args, Env, Labels } = Spec.TaskTemplate.ContainerSpec
  return [
    'ContainerSpec:',
    ` Image:\t\t${Image}`,
    ...(Command === undefined ? [] : [` Command:\t${Command.join(' ')}`]),
    ...(Args === undefined ? [] : [` Args:\t\t${Args.join(' ')}`]),
    ...(Env === undefined ? [] : [` Env:\t\t${Env.join(' ')}`]),
    ...labelLines(' Container Labels:', Labels),
  ]
}

function dataLines({ Spec }: ApiService): string[] {
  const references = referencesOf(Spec.TaskTemplate.ContainerSpec)
  return dataKinds.flatMap((kind) => {
    const lines = references.flatMap(({ name, file, ...one }) =>
      one.kind === kind && file ? [` Target:\t${file.Name}`, `  Source:\t${name}`] : [],
    )
    return titled(`${capitalize(kind)}s:`, lines)
  })
}

function resourceLines({ Spec }: ApiService): string[] {
  const { Limits = {}, Reservations = {} } = Spec.TaskTemplate.Resources ?? {}
  return titled('Resources:', [
    ...quantityLines(' Reservations:', Reservations),
    ...quantityLines(' Limits:', Limits),
    ...genericResourceLines(' Generic:\t', Reservations.GenericResources),
  ])
}

function quantityLines(
  title: string,
  { NanoCPUs = 0, MemoryBytes = 0 }: { readonly NanoCPUs?: number; readonly MemoryBytes?: number },
): string[] {
  return titled(title, [
    ...(NanoCPUs === 0 ? [] : [`  CPU:\t\t${NanoCPUs / 1e9}`]),
    ...(MemoryBytes === 0 ? [] : [`  Memory:\t${humanBytes(MemoryBytes)}`]),
  ])
}

function restartLines({ Spec }: ApiService): string[] {
  const { Condition = 'any', Delay = 0, MaxAttempts = 0 } = Spec.TaskTemplate.RestartPolicy ?? {}
  return [
    'RestartPolicy:',
    ` Condition:\t${Condition}`,
    ` Delay:\t\t${Delay / 1e9}s`,
    ...(MaxAttempts === 0 ? [] : [` Max Attempts:\t${MaxAttempts}`]),
  ]
}

function networkLines({ Spec, Endpoint }: ApiService, networks: readonly ApiNetwork[]): string[] {
  const lines = (Spec.TaskTemplate.Networks ?? []).flatMap(({ Target, Aliases = [] }) => {
    const vip = Endpoint?.VirtualIPs?.find(({ NetworkID }) => NetworkID === Target)?.Addr
    return [
      ` ${networks.find(({ Id }) => Id === Target)?.Name ?? Target}`,
      ...(vip === undefined ? [] : [`  Virtual IP:\t${vip}`]),
      ...(Aliases.length === 0 ? [] : [`  Aliases:\t${Aliases.join(' ')}`]),
    ]
  })
  return [...titled('Networks:', lines), `Endpoint Mode:\t${Spec.EndpointSpec?.Mode || 'vip'}`]
}

function portLines({ Endpoint }: ApiService): string[] {
  const ports = Endpoint?.Ports ?? []
  const lines = ports.flatMap(({ PublishedPort, TargetPort, Protocol, PublishMode }) => [
    ` PublishedPort = ${PublishedPort ?? ''}`,
    `  Protocol = ${Protocol ?? 'tcp'}`,
    `  TargetPort = ${TargetPort}`,
    `  PublishMode = ${PublishMode ?? 'ingress'}`,
  ])
  return titled('Ports:', lines)
}
