// The flags of `cluster update`. The settings that only meshd has are labels of the swarm's spec.
import { Option, type Command } from 'commander'
import { volumeMoveLimitLabel, volumePlacementLabel } from '#model/cluster/cluster.ts'
import { allowPrivilegedLabel } from '#model/labels/container-options.ts'
import { rebalanceLabel } from '#model/labels/traffic-labels.ts'
import { invalidValue } from '../session/command-error.ts'
import { collect } from './common-flags.ts'
import { ifGiven, oneOf } from './value-parsers.ts'

export interface ClusterFlags {
  readonly allowPrivileged?: string
  readonly rebalance?: string
  readonly volumePlacement?: string
  readonly volumeMoveLimit?: string
}

/** Creates a flag that takes `true` or `false`, and means `true` without a value. */
const switchOption = (flag: string, help: string): Option =>
  new Option(`${flag} [bool]`, `${help}: true or false`).preset('true')

/**
 * Parses the value of a flag that takes `true` or `false`. An absent flag gives undefined.
 *
 * @throws CommandError (usage) for any other value.
 */
export const parseSwitch = (flag: string, value: string | undefined): boolean | undefined =>
  ifGiven(value, (text) => {
    if (text !== 'true' && text !== 'false') throw invalidValue(flag, text, 'use true or false')
    return text === 'true'
  })

/** Creates the flags of the settings that only meshd has, anew for each command. */
export const clusterOptions = (): Option[] => [
  switchOption('--allow-privileged', 'Let services use devices, GPUs and privileged mode'),
  switchOption('--rebalance', 'Move tasks of stateless services to emptier nodes'),
  new Option(
    '--volume-move-limit <size>',
    'When you drain a node, move only volumes below this size to other nodes (default: 10g)',
  ),
  new Option(
    '--volume-placement <rule>',
    'home: run a task only on the node that has its volumes; swarm: let it start on any node, with empty volumes (default: home)',
  ),
]

/**
 * Returns the labels of the swarm's spec that the flags set. The label of an absent flag is
 * undefined, and an empty label is to be removed.
 */
export const clusterLabelsOf = (flags: ClusterFlags): Record<string, string | undefined> => ({
  [allowPrivilegedLabel]: parseSwitch('--allow-privileged', flags.allowPrivileged)?.toString(),
  [rebalanceLabel]: parseSwitch('--rebalance', flags.rebalance)?.toString(),
  [volumePlacementLabel]: ifGiven(
    flags.volumePlacement,
    (text) => text && oneOf('--volume-placement', text, ['home', 'swarm']),
  ),
  [volumeMoveLimitLabel]: flags.volumeMoveLimit,
})

/** Adds the flags for the nodes' certificates. */
export const withCaOptions = (command: Command): Command =>
  command
    .option(
      '--cert-expiry <duration>',
      'Validity period of node certificates (2160h in a new cluster)',
    )
    .option(
      '--external-ca <spec>',
      'Server that signs node certificates: protocol=cfssl,url=URL[,cacert=FILE] (repeatable)',
      collect,
    )

/** Adds the flags of `docker swarm update`. */
export const withSpecOptions = (command: Command): Command =>
  withCaOptions(command)
    .addOption(switchOption('--autolock', 'Require an unlock key when a manager restarts'))
    .option(
      '--task-history-limit <n>',
      'Number of tasks to remember for each replica; a negative number keeps all (5 in a new cluster)',
    )
    .option(
      '--dispatcher-heartbeat <duration>',
      'Heartbeat period; a node that is silent for three periods counts as lost (default 5s)',
    )
    .option('--max-snapshots <n>', 'Stored for compatibility; it has no effect')
    .option('--snapshot-interval <n>', 'Stored for compatibility; it has no effect')
