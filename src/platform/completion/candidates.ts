// Finds the completions of a command line in the definition of a program.

import type { Command, Option } from 'commander'

/** A word that may complete the command line. */
export interface CompletionCandidate {
  readonly value: string
  readonly description: string
}

/**
 * Lists the names that fit a placeholder of the usage text, such as `service`.
 *
 * @param flags - The values of the flags on the command line, by long name such as `--host`.
 */
export type NameLister = (
  placeholder: string,
  flags: ReadonlyMap<string, string>,
) => Promise<readonly string[]>

/** The state after the complete words of a command line. */
interface LinePosition {
  readonly command: Command
  readonly argumentCount: number
  /** The flag whose value comes next. */
  readonly pending: Option | undefined
  readonly flags: ReadonlyMap<string, string>
}

/** Commands whose argument is a new name. */
const creatingCommands: readonly string[] = ['create', 'add']

/**
 * Completes the last of `words`, which are the arguments of the program. It may be empty.
 *
 * @returns `files` if the shell should complete a path.
 */
export async function findCandidates(
  program: Command,
  words: readonly string[],
  listNames: NameLister,
): Promise<readonly CompletionCandidate[] | 'files'> {
  const word = words.at(-1) ?? ''
  const { command, argumentCount, pending, flags } = walk(program, words.slice(0, -1))
  const matching = (candidates: readonly CompletionCandidate[]): CompletionCandidate[] =>
    candidates.filter(({ value }) => value.startsWith(word))
  const valuesOf = async (placeholder: string, choices?: readonly string[], prefix = '') => {
    if (/^(?:file|path|dir|folder)$/.test(placeholder)) return 'files'
    // For `service:path|path`, a word that begins no name is a local path.
    const [, kind] = /(\w+):path/.exec(placeholder) ?? []
    if (kind !== undefined) {
      const names = word === '' ? [] : await listNames(kind, flags)
      const found = matching(names.map((name) => ({ value: `${name}:/`, description: '' })))
      return found.length > 0 ? found : 'files'
    }
    const values = choices ?? (await listNames(placeholder, flags))
    return matching(values.map((value) => ({ value: prefix + value, description: '' })))
  }

  // The value of a flag, as the next word or after `--flag=`.
  const [, assignment = '', flag = ''] = /^((--[^=]+)=)/.exec(word) ?? []
  const option = pending ?? findOption(command, flag)
  if (option !== undefined) {
    const placeholder = /[<[](.+)[>\]]/.exec(option.flags)?.[1] ?? ''
    const listed = /^[\w-]+(?:\|[\w-]+)+$/.test(placeholder) ? placeholder.split('|') : undefined
    return valuesOf(placeholder, option.argChoices ?? listed, pending ? '' : assignment)
  }

  // The name of a flag or of a subcommand.
  const help = command.createHelp()
  if (word.startsWith('-')) {
    return matching(
      help
        .visibleOptions(command)
        .map(({ long, short, description }) => ({ value: long ?? short ?? '', description })),
    )
  }
  if (command.commands.length > 0) {
    return matching(
      help
        .visibleCommands(command)
        .map((each) => ({ value: each.name(), description: help.subcommandDescription(each) })),
    )
  }

  // A positional argument.
  const last = command.registeredArguments.at(-1)
  const argument = command.registeredArguments[argumentCount] ?? (last?.variadic ? last : undefined)
  const isNewName = argumentCount === 0 && creatingCommands.includes(command.name())
  if (argument === undefined || isNewName) return []
  // In `context use <name>`, the name is that of a context.
  const placeholder = argument.name() === 'name' ? command.parent?.name() : argument.name()
  return valuesOf(placeholder ?? '', argument.argChoices)
}

function walk(program: Command, words: readonly string[]): LinePosition {
  let command = program
  let argumentCount = 0
  let pending: Option | undefined
  const flags = new Map<string, string>()
  for (const word of words) {
    if (pending !== undefined) {
      flags.set(pending.long ?? '', word)
      pending = undefined
    } else if (word.startsWith('-') && word !== '-') {
      const [, name = '', value] = /^([^=]*)(?:=(.*))?$/s.exec(word) ?? []
      const option = findOption(command, name)
      if (value !== undefined) flags.set(option?.long ?? name, value)
      else if (option?.required) pending = option
    } else {
      const next = command.commands.find((each) => [each.name(), ...each.aliases()].includes(word))
      if (next !== undefined) command = next
      else if (word !== 'help' || command.commands.length === 0) argumentCount++
    }
  }
  return { command, argumentCount, pending, flags }
}

/**
 * Finds a flag by its long or short name, in the command and then in its parents, which have the
 * global flags.
 */
function findOption(command: Command | null, flag: string): Option | undefined {
  if (command === null) return undefined
  const option = command.options.find(({ long, short }) => flag === long || flag === short)
  return option ?? findOption(command.parent, flag)
}
