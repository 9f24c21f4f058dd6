// Commands and flags that have been renamed or merged. Each still works for one more release, is hidden
// from the help, and warns with its replacement.
import type { Command, Option } from 'commander'

const replacements = new WeakMap<Command | Option, string>()

/**
 * Declares a command under its former name.
 *
 * @param replacement - What to type instead, without `meshctl`.
 */
export function formerCommand(parent: Command, usage: string, replacement: string): Command {
  const command = parent.command(usage, { hidden: true })
  replacements.set(command, replacement)
  return command.description(`Use \`meshctl ${replacement}\` instead`)
}

/**
 * Marks a flag as a former spelling.
 *
 * @param replacement - Another flag of its command, or a command line without `meshctl`.
 */
export function formerOption(option: Option, replacement: string): Option {
  replacements.set(option, replacement)
  return option.hideHelp()
}

/** A former spelling and its replacement, such as `stack diff` and `stack deploy --dry-run`. */
export type FormerSpelling = readonly [former: string, replacement: string]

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
    const whole = replacement.startsWith('-') ? `${path} ${replacement}` : replacement
    return [[`${path} ${option.long}`, whole]]
  })
  return own === undefined ? ofFlags : [[path, own]]
}

/** Makes every command of a program warn of the former spellings that its line has. */
export function warnOfFormerSpellings(program: Command, write: (text: string) => void): void {
  program.hook('preAction', (_, command) => {
    const given = command.options.filter(
      (option) => command.getOptionValueSource(option.attributeName()) === 'cli',
    )
    for (const [former, replacement] of formerSpellingsOf(command, given))
      write(`warning: \`${former}\` is deprecated; use \`meshctl ${replacement}\`\n`)
  })
}

/** Warns of a former value of a flag. Both texts have the flag, as in `--access-log off`. */
export function warnOfFormerValue(
  io: { err(text: string): void },
  ...[former, replacement]: FormerSpelling
): void {
  io.err(`warning: \`${former}\` is deprecated; use \`${replacement}\`\n`)
}
