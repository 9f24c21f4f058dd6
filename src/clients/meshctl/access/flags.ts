import type { Option } from 'commander'
import { booleanOptions, repeatedOption } from '../flags/flag-values.ts'

/** The flags of the commands that run `checkChange`. */
export const checkOptions: readonly Option[] = [
  ...booleanOptions('--dry-run', 'Show the effects and the risks, and change nothing'),
  repeatedOption(
    '--accept <id>',
    'Accept one risk to a site or a guard, by the id that the command prints',
  ),
]
