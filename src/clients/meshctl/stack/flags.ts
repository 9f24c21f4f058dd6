// The flags of the `stack` commands.
import type { Option } from 'commander'
import { checkOptions } from '../access/flags.ts'
import { booleanOptions, repeatedOption, valueOption } from '../flags/flag-values.ts'

/** The flags of the commands that read Compose files. */
export const fileOptions: readonly Option[] = [
  repeatedOption(
    '-c, --compose-file <file>',
    'Compose file, or - for standard input; later files override earlier ones (default $COMPOSE_FILE, or compose.yaml)',
  ),
  repeatedOption('--env-file <file>', 'Read variables from this file instead of .env'),
  repeatedOption('--profile <name>', 'Include the services of this profile'),
  valueOption(
    '--compat <tool>',
    'Follow swarm or compose where they read a file differently (default: follow compose, and warn of each difference)',
  ),
]

/** The flags that only `stack config` has. */
export const configOptions: readonly Option[] = [
  valueOption('--format <format>', 'Output format: yaml or json (default yaml)'),
  ...booleanOptions('--skip-interpolation', 'Leave variables as they are written'),
]

/** The flags that only `stack deploy` has. */
export const deployOptions: readonly Option[] = [
  ...booleanOptions('--prune', 'Remove the services that the files no longer define'),
  valueOption(
    '--resolve-image <when>',
    'When to look up which image a tag points to: always, changed or never (default always, but a service whose image your files build keeps its current build)',
  ),
  ...booleanOptions(
    '--build',
    'Build the images of the services that have a build key, and push them to the cluster',
  ),
  ...checkOptions,
  ...booleanOptions(
    '--with-registry-auth',
    'Pass your registry credentials to the nodes that pull the images',
  ),
]

export const removeOptions: readonly Option[] = [
  ...booleanOptions('-d, --detach', 'Return without waiting for the tasks to stop'),
  valueOption('--timeout <duration>', 'Maximum time to wait for the tasks (default 10m)'),
  ...checkOptions,
]
