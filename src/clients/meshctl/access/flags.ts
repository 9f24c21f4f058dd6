import type { Option } from 'commander'
import { booleanOptions, repeatedOption } from '../flags/flag-values.ts'

/** The flags of the commands that run `checkChange`. */
export const checkOptions: readonly Option[] = [
  ...booleanOptions('--dry-run', 'Show the effects and the risks, and change nothing'),
  repeatedOption(
    '--accept <id>',
    'Continue despite a risk that stopped the command, such as a site that would lose its password; the error prints the id',
  ),
]
