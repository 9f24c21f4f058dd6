import type { Command } from 'commander'
import type { ServiceSpec } from '#model/docker.ts'
import { withDefaultTag } from '#model/task-spec.ts'
import { containerFlags } from './container-flags.ts'
import { dataFlags } from './data-flags.ts'
import type { FlagSpec, ServiceVerb } from './flag-specs.ts'
import type { FlagValues } from './flag-values.ts'
import { networkFlags } from './network-flags.ts'
import { rolloutFlags } from './rollout-flags.ts'
import { routeFlags } from './route-flag.ts'
import { serviceFlags } from './service-flags.ts'

const flagSpecs: readonly FlagSpec[] = [
  ...serviceFlags,
  routeFlags,
  networkFlags,
  ...containerFlags,
  ...dataFlags,
  ...rolloutFlags,
]

/** Adds all flags that set fields of a service spec to `command`. */
export function withSpecFlags(command: Command, verb: ServiceVerb): Command {
  for (const option of flagSpecs.flatMap(({ options }) => options(verb))) command.addOption(option)
  return command
}

/**
 * Returns the spec that Docker's CLI would send for these flags. Other fields are left unchanged.
 */
export const applyFlags = (spec: ServiceSpec, flags: FlagValues): ServiceSpec =>
  flagSpecs.reduce((changed, flagSpec) => flagSpec.apply(changed, flags), spec)

/** Builds the spec of a new service from its image, arguments and flags. */
export const buildSpec = (image: string, args: readonly string[], flags: FlagValues): ServiceSpec =>
  applyFlags(
    {
      Name: '',
      Labels: {},
      TaskTemplate: {
        ContainerSpec: { Image: withDefaultTag(image), ...(args.length > 0 && { Args: args }) },
        Resources: { Limits: {}, Reservations: {} },
        Placement: {},
      },
      Mode: { Replicated: {} },
      EndpointSpec: { Mode: 'vip' },
    },
    flags,
  )
