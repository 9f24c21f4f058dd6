import * as z from 'zod'
import type { NetworkAttachmentConfig, PortConfig, ServiceSpec } from '#model/docker.ts'
import { maxPortsPerService } from '#model/formats/port-list.ts'
import { int64, supportedOnly } from '../server/decode.ts'
import { choiceOrFirst, ignored } from '../server/go-input.ts'
import { containerSpecSchema, driverSchema } from './container-schema.ts'

const count = int64(0)
const durationNs = count
const nanoCpus = count.refine((value) => value === 0 || value >= 1e6, 'must be at least 0.001 CPUs')
const memoryBytes = count.refine(
  (value) => value === 0 || value >= 4 * 1024 * 1024,
  'must be at least 4 MiB',
)
const text = z.string().max(64 * 1024)
const textMap = z.record(z.string(), text)
const tooManyPorts = `a service can publish at most ${maxPortsPerService} ports, because every node opens a socket for each: use a smaller range`
const port = z.int().min(0).max(65_535)

const updateConfig = z.strictObject({
  Parallelism: count.exactOptional(),
  Delay: durationNs.exactOptional(),
  FailureAction: z.enum(['pause', 'continue', 'rollback']).exactOptional(),
  Monitor: durationNs.exactOptional(),
  MaxFailureRatio: z.number().min(0).max(1).exactOptional(),
  Order: z.enum(['stop-first', 'start-first']).exactOptional(),
})

const kind = z.string().max(256).default('')
const genericResource = z.strictObject({
  DiscreteResourceSpec: z.strictObject({ Kind: kind, Value: count.default(0) }).exactOptional(),
  NamedResourceSpec: z.strictObject({ Kind: kind, Value: kind }).exactOptional(),
})

const quantities = { NanoCPUs: nanoCpus.exactOptional(), MemoryBytes: memoryBytes.exactOptional() }
const limits = z.strictObject({
  ...quantities,
  Pids: int64(Number.MIN_SAFE_INTEGER).exactOptional(),
})
const reserved = z.strictObject({
  ...quantities,
  GenericResources: z.array(genericResource).max(100).exactOptional(),
})

const resources = z
  .strictObject({
    Limits: limits.exactOptional(),
    Reservations: reserved.exactOptional(),
    SwapBytes: z.int().min(-1).exactOptional(),
    MemorySwappiness: z.int().min(-1).max(100).exactOptional(),
  })
  .refine(
    ({ SwapBytes = 0, Limits }) => SwapBytes <= 0 || (Limits?.MemoryBytes ?? 0) > 0,
    'swap needs a memory limit',
  )

const restartPolicy = z.strictObject({
  Condition: z.enum(['none', 'on-failure', 'any']).exactOptional(),
  Delay: durationNs.exactOptional(),
  MaxAttempts: count.exactOptional(),
  Window: durationNs.exactOptional(),
})

const spread = z.strictObject({ SpreadDescriptor: z.string().max(4096).exactOptional() })
const preference = z.strictObject({ Spread: spread.exactOptional() })

const platform = z.strictObject({
  Architecture: z.string().max(64).exactOptional(),
  OS: z.string().max(64).exactOptional(),
})

const placement = z.strictObject({
  Constraints: z.array(z.string().max(4096)).max(1000).exactOptional(),
  Preferences: z.array(preference).max(100).exactOptional(),
  MaxReplicas: count.exactOptional(),
  Platforms: z.array(platform).max(1000).exactOptional(),
})

const alias = z.string().max(253)
const networks = z
  .array(
    z.strictObject({
      Target: z.string().min(1).max(256),
      Aliases: z.array(alias).max(100).exactOptional(),
      DriverOpts: textMap.exactOptional(),
    }),
  )
  .max(64)

const otherRuntime = ignored('the runtime is container')

const taskSpec = z.strictObject({
  ContainerSpec: containerSpecSchema,
  Resources: resources.exactOptional(),
  RestartPolicy: restartPolicy.exactOptional(),
  Placement: placement.exactOptional(),
  ForceUpdate: count.exactOptional(),
  Runtime: supportedOnly('container').exactOptional(),
  Networks: networks.exactOptional(),
  LogDriver: driverSchema.exactOptional(),
  PluginSpec: otherRuntime.exactOptional(),
  NetworkAttachmentSpec: otherRuntime.exactOptional(),
})

const portConfig = z
  .strictObject({
    Name: z.string().max(256).exactOptional(),
    Protocol: choiceOrFirst('tcp', 'udp', 'sctp').exactOptional(),
    TargetPort: port.min(1),
    PublishedPort: port.exactOptional(),
    PublishMode: choiceOrFirst('ingress', 'host').exactOptional(),
  })
  .superRefine(({ Protocol, PublishMode }, context) => {
    if (PublishMode === 'host' || Protocol !== 'sctp') return
    context.addIssue({
      code: 'custom',
      path: ['Protocol'],
      message: '"sctp" is not supported in ingress mode (only "tcp" and "udp" are)',
      params: { unsupported: true },
    })
  }) as unknown as z.ZodType<PortConfig>

/** A number of tasks at one time. Bounded, because 10,000 tasks take each manager about 200 MB. */
const replicas = z.int().min(0).max(10_000)

const mode = z
  .strictObject({
    Replicated: z.strictObject({ Replicas: replicas.exactOptional() }).exactOptional(),
    Global: z.strictObject({}).exactOptional(),
    ReplicatedJob: z
      .strictObject({
        MaxConcurrent: replicas.exactOptional(),
        TotalCompletions: z.int().min(0).max(100_000).exactOptional(),
      })
      .exactOptional(),
    GlobalJob: z.strictObject({}).exactOptional(),
  })
  .refine((value) => Object.keys(value).length <= 1, 'specifies more than one mode')

/** A spec as a client sends it. If it has no name, the create handler generates one. */
export type SubmittedSpec = Omit<ServiceSpec, 'Name'> & {
  readonly Name?: string
  /** Where clients before API 1.25 put `TaskTemplate.Networks`. */
  readonly Networks?: readonly NetworkAttachmentConfig[]
}

/** Validates Docker's `ServiceSpec`. Fields that meshd cannot act on are rejected by name. */
export const serviceSpecSchema: z.ZodType<SubmittedSpec> = z.strictObject({
  Name: text.exactOptional(),
  Labels: z.record(z.string(), text).exactOptional(),
  TaskTemplate: taskSpec,
  Mode: mode.exactOptional(),
  UpdateConfig: updateConfig.exactOptional(),
  RollbackConfig: updateConfig.exactOptional(),
  Networks: networks.exactOptional(),
  EndpointSpec: z
    .strictObject({
      Mode: supportedOnly('vip', 'dnsrr').exactOptional(),
      Ports: z.array(portConfig).max(maxPortsPerService, tooManyPorts).exactOptional(),
    })
    .exactOptional(),
})
