// Commands and flags that have been renamed or merged. Each still works for one more release, is hidden
// from the help, and warns with its replacement.
import type { Command, Option } from 'commander'

interface Replacement {
  readonly spelling: string
  /** How its effect differs, as a sentence. */
  readonly difference?: string | undefined
}

const replacements = new WeakMap<Command | Option, Replacement>()

/**
 * Declares a command under its former name.
 *
 * @param spelling - What to type instead, without `meshctl`.
 * @param difference - How its effect differs, as a sentence.
 */
export function formerCommand(
  parent: Command,
  usage: string,
  spelling: string,
  difference?: string,
): Command {
  const command = parent.command(usage, { hidden: true })
  replacements.set(command, { spelling, difference })
  return command.description(`Use \`meshctl ${spelling}\` instead`)
}

/**
 * Marks a flag as a former spelling.
 *
 * @param spelling - Another flag of its command, or a command line without `meshctl`.
 * @param difference - How its effect differs, as a sentence.
 */
export function formerOption(option: Option, spelling: string, difference?: string): Option {
  replacements.set(option, { spelling, difference })
  return option.hideHelp()
}

/** A former spelling and its replacement, such as `stack diff` and `stack deploy --dry-run`. */
export type FormerSpelling = readonly [
  former: string,
  replacement: string,
  difference?: string | undefined,
]

const pathOf = (command: Command): string =>
  command.parent?.parent ? `${pathOf(command.parent)} ${command.name()}` : command.name()

/** Lists a command itself if it is a former one, and those of `options` that are. */
export function formerSpellingsOf(
  command: Command,
  options: readonly Option[] = command.options,
): FormerSpelling[] {
  const path = pathOf(command)
  const own = replacements.get(command)
  const ofFlags = options.flatMap((option): FormerSpelling[] => {
    const replacement = replacements.get(option)
    if (replacement === undefined) return []
    const { spelling, difference } = replacement
    const whole = spelling.startsWith('-') ? `${path} ${spelling}` : spelling
    // Without its value, the replacement of a switch that is turned off would turn it on.
    const value = isTurnedOff(command, option) ? '=false' : ''
    return [[`${path} ${option.long}${value}`, whole + value, difference]]
  })
  return own === undefined ? ofFlags : [[path, own.spelling, own.difference]]
}

const isTurnedOff = (command: Command, option: Option): boolean =>
  !option.required && String(command.getOptionValue(option.attributeName())) === 'false'

/** Makes every command of a program warn of the former spellings that its line has. */
export function warnOfFormerSpellings(program: Command, write: (text: string) => void): void {
  program.hook('preAction', (_, command) => {
    const given = command.options.filter(
      (option) => command.getOptionValueSource(option.attributeName()) === 'cli',
    )
    for (const [former, replacement, difference] of formerSpellingsOf(command, given)) {
      const rest = difference === undefined ? '' : `. ${difference}`
      write(`warning: \`${former}\` is deprecated; use \`meshctl ${replacement}\`${rest}\n`)
    }
  })
}

/** Warns of a former value of a flag. Both texts have the flag, as in `--access-log off`. */
export function warnOfFormerValue(
  io: { err(text: string): void },
  ...[former, replacement]: FormerSpelling
): void {
  io.err(`warning: \`${former}\` is deprecated; use \`${replacement}\`\n`)
}
