import { isIP } from 'node:net'
import { posix } from 'node:path'
import * as z from 'zod'
import { validateImageReference } from '#model/formats/image-reference.ts'
import type { ContainerSpec } from '#model/container-spec.ts'
import { validateTemplates } from '#model/container-template.ts'
import { checkedSecretOf } from '#model/secrets/secret-variables.ts'
import { configReferences, secretReferences } from './references.ts'
import { anyCase, int64, supportedOnly } from '../server/decode.ts'
import { choiceOrFirst, ignored, isZeroValue } from '../server/go-input.ts'

const text = z.string().max(64 * 1024)
const texts = z.array(text).max(10_000)
const shortText = z.string().max(4096)
const textMap = z.record(z.string().min(1, 'needs a name'), text)
const durationNs = int64(0)
const count = durationNs

/**
 * Whether a text is an absolute path of Linux or Windows, or a template that may expand to such a
 * path.
 */
const isPath = (value: string): boolean => /^(?:\/|\{\{|[a-z]:[\\/]|\\\\)/i.test(value)

const bindOptions = z.strictObject({
  Propagation: anyCase(
    z.enum(['', 'rprivate', 'private', 'rshared', 'shared', 'rslave', 'slave']),
  ).exactOptional(),
  NonRecursive: z.boolean().exactOptional(),
  CreateMountpoint: z.boolean().exactOptional(),
  ReadOnlyNonRecursive: z.boolean().exactOptional(),
  ReadOnlyForceRecursive: z.boolean().exactOptional(),
})

/** A driver's name and options, as in `LogDriver`. */
export const driverSchema = z.strictObject({
  Name: z.string().max(256).exactOptional(),
  Options: textMap.exactOptional(),
})

const volumeOptions = z.strictObject({
  NoCopy: z.boolean().exactOptional(),
  Labels: z.record(z.string(), text).exactOptional(),
  DriverConfig: driverSchema.exactOptional(),
  Subpath: shortText.exactOptional(),
})

const tmpfsOptions = z.strictObject({
  SizeBytes: count.exactOptional(),
  Mode: z.uint32().exactOptional(),
  Options: z.array(z.array(shortText).min(1).max(2)).max(100).exactOptional(),
})

const mount = z
  .strictObject({
    Type: anyCase(supportedOnly('bind', 'volume', 'tmpfs', 'npipe')).exactOptional(),
    Source: text.exactOptional(),
    Target: text.refine(isPath, 'must be an absolute path'),
    ReadOnly: z.boolean().exactOptional(),
    Consistency: shortText.exactOptional(),
    BindOptions: bindOptions.exactOptional(),
    VolumeOptions: volumeOptions.exactOptional(),
    TmpfsOptions: tmpfsOptions.exactOptional(),
    ImageOptions: ignored('services cannot mount images').exactOptional(),
    ClusterOptions: ignored('cluster volumes are not supported').exactOptional(),
  })
  .superRefine((value, context) => {
    const problem = mountProblem(value)
    if (problem !== null) context.addIssue({ code: 'custom', message: problem })
  })

/**
 * Validates a container's mounts, whose targets must differ. The engine compares targets after
 * normalising them, and cannot mount over the root.
 */
const mounts = z
  .array(mount)
  .max(1000)
  .superRefine((value, context) => {
    const seen = new Set<string>()
    for (const { Target } of value) {
      const path = posix.join(Target, '.')
      if (path === '/') context.addIssue({ code: 'custom', message: 'cannot mount over /' })
      if (seen.has(path)) {
        context.addIssue({ code: 'custom', message: `duplicate mount point: ${path}` })
      }
      seen.add(path)
    }
  })

const image = z
  .string()
  .min(1, { error: 'an image is required', abort: true })
  .max(4096, { abort: true })
  .superRefine((reference, context) => {
    const problem = validateImageReference(reference)
    if (problem === null) return
    const message = `${JSON.stringify(reference)} is not a valid repository/tag: ${problem}`
    context.addIssue({ code: 'custom', message })
  })

interface MountFields {
  readonly Type?: string
  readonly Source?: string
  readonly BindOptions?: object
  readonly VolumeOptions?: object
  readonly TmpfsOptions?: object
}

function mountProblem(value: MountFields): string | null {
  const { Source = '' } = value
  const Type = value.Type || 'bind'
  if (Type === 'bind' && !isPath(Source)) return 'a bind mount needs an absolute path as its Source'
  if (Type === 'tmpfs' && Source !== '') return 'a tmpfs mount takes no Source'
  if (Type === 'volume' && Source.startsWith('/')) {
    return 'the Source of a volume must be a name, not a path'
  }
  const options = { bind: 'BindOptions', volume: 'VolumeOptions', tmpfs: 'TmpfsOptions' } as const
  const mismatched = Object.entries(options).find(
    ([type, name]) => type !== Type && !isZeroValue(value[name]),
  )
  return mismatched === undefined ? null : `${mismatched[1]} cannot be used with Type ${Type}`
}

const interval = durationNs.refine(
  (value) => value === 0 || value >= 1_000_000,
  'must be 0 or at least 1 ms',
)

const healthcheck = z.strictObject({
  Test: texts.exactOptional(),
  Interval: interval.exactOptional(),
  Timeout: interval.exactOptional(),
  StartPeriod: interval.exactOptional(),
  StartInterval: interval.exactOptional(),
  Retries: count.exactOptional(),
})

const dnsConfig = z.strictObject({
  Nameservers: z
    .array(shortText.refine((value) => isIP(value) !== 0, 'must be an IP address'))
    .max(100)
    .exactOptional(),
  Search: z.array(shortText).max(100).exactOptional(),
  Options: z.array(shortText).max(100).exactOptional(),
})

const privileges = z.strictObject({
  CredentialSpec: z
    .strictObject({
      Config: shortText.exactOptional(),
      File: shortText.exactOptional(),
      Registry: shortText.exactOptional(),
    })
    .exactOptional(),
  NoNewPrivileges: z.boolean().exactOptional(),
  Seccomp: z
    .strictObject({
      Mode: choiceOrFirst('default', 'unconfined', 'custom').exactOptional(),
      Profile: z
        .base64()
        .max(1024 * 1024)
        .exactOptional(),
    })
    .exactOptional(),
  AppArmor: z
    .strictObject({ Mode: choiceOrFirst('default', 'disabled').exactOptional() })
    .exactOptional(),
  SELinuxContext: z
    .strictObject({
      Disable: z.boolean().exactOptional(),
      User: shortText.exactOptional(),
      Role: shortText.exactOptional(),
      Type: shortText.exactOptional(),
      Level: shortText.exactOptional(),
    })
    .exactOptional(),
})

const ulimit = z.strictObject({
  Name: z.string().min(1, 'a ulimit needs a name').max(64),
  Soft: int64(-1).exactOptional(),
  Hard: int64(-1).exactOptional(),
})

/**
 * Whether a line is a valid `/etc/hosts` entry. As in Swarm, a line without names is ignored. The
 * engine resolves `host-gateway`.
 */
const isHostLine = (line: string): boolean => {
  const [address = '', ...names] = line.trim().split(/\s+/)
  return isIP(address) !== 0 || address === 'host-gateway' || names.length === 0
}

const capabilities = z
  .array(z.string().regex(/^[A-Za-z_]{1,64}$/, 'is not a valid capability name'))
  .max(100)

const containerFields: z.ZodType<ContainerSpec> = z.strictObject({
  Image: image,
  Command: texts.exactOptional(),
  Args: texts.exactOptional(),
  Env: z
    .array(text.refine((entry) => /^$|^[^=\0]+(=|$)/.test(entry), 'must be NAME=value or NAME'))
    .max(10_000)
    .exactOptional(),
  Labels: z.record(z.string(), text).exactOptional(),
  StopSignal: z
    .string()
    .regex(/^(?:\d{1,2}|(?:SIG)?[A-Za-z0-9]{1,10}(?:[+-]\d{1,2})?)?$/, 'is not a valid signal name')
    .exactOptional(),
  StopGracePeriod: durationNs.exactOptional(),
  Hostname: text.exactOptional(),
  Dir: shortText.exactOptional(),
  User: shortText.exactOptional(),
  Groups: z.array(shortText).max(1000).exactOptional(),
  Privileges: privileges.exactOptional(),
  TTY: z.boolean().exactOptional(),
  OpenStdin: z.boolean().exactOptional(),
  ReadOnly: z.boolean().exactOptional(),
  Mounts: mounts.exactOptional(),
  Healthcheck: healthcheck.exactOptional(),
  Hosts: z
    .array(shortText.refine(isHostLine, 'must be an IP address and names, as in /etc/hosts'))
    .max(1000)
    .exactOptional(),
  DNSConfig: dnsConfig.exactOptional(),
  Secrets: secretReferences.exactOptional(),
  Configs: configReferences.exactOptional(),
  Isolation: choiceOrFirst('default', 'process', 'hyperv').exactOptional(),
  Init: z.boolean().exactOptional(),
  Sysctls: textMap.exactOptional(),
  CapabilityAdd: capabilities.exactOptional(),
  CapabilityDrop: capabilities.exactOptional(),
  Ulimits: z.array(ulimit).max(100).exactOptional(),
  OomScoreAdj: z.int().min(-1000).max(1000).exactOptional(),
  // Specs are served without credentials, and clients send them in X-Registry-Auth.
  PullOptions: ignored('credentials belong in the header X-Registry-Auth').exactOptional(),
})

/**
 * Validates Docker's `ContainerSpec`. Fields that meshd cannot act on are rejected by name, and a bad
 * template is rejected before a task fails on it.
 */
export const containerSpecSchema = containerFields.superRefine((spec, context) => {
  const found = validateTemplates(spec, checkedSecretOf(spec))
  if (found !== null) {
    context.addIssue({ code: 'custom', message: found.problem, path: [...found.path] })
  }
})
