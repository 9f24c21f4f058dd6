// What a usage error suggests, beyond commander's correction of typos.
import type { Command } from 'commander'

/** Commands that people guess, each with the command that does the job. */
const meantCommands = new Map<string, string | string[]>([
  ['node prune', 'cluster prune'],
  ['restore', 'volume restore'],
  ['service backup', 'backup run SERVICE'],
  ['service cp', 'cp SERVICE:PATH PATH'],
  ['service exec', 'exec SERVICE'],
  ['service restore', 'volume restore VOLUME'],
  ['stack backup', 'backup run STACK'],
  ['stack restart', 'service restart STACK'],
  ['stack restore', 'volume restore STACK'],
  ['stack update', 'stack deploy'],
])

/** Flags that people guess. Each has suggestions, which count if the command has them. */
const meantFlags: ReadonlyMap<string, readonly string[]> = new Map([
  ['--force', ['--yes to answer the question', '--accept ID for a risk that the command names']],
  ['--yes', ['--accept ID for a risk that the command names']],
  ['--email', ['--acme-email']],
  ['-f', ['--compose-file FILE, or -c']],
])

/** Gives the command that `args` names a hint, which commander prints only if it refuses the line. */
export function addUsageHint(program: Command, args: readonly string[]): void {
  let command = program
  let depth = 0
  for (const word of args) {
    const child = command.commands.find((it) => [it.name(), ...it.aliases()].includes(word))
    if (child === undefined) break
    command = child
    depth += 1
  }

  const isGroup = command.commands.length > 0
  const hints = isGroup
    ? commandHints(program, args.slice(0, depth + 1).join(' '))
    : flagHints(command, args.slice(depth))
  if (hints.length === 0) return
  // The nearest spelling can be dangerous, such as `remove` for `restore`.
  command.showSuggestionAfterError(!isGroup).showHelpAfterError(`try: ${hints.join(' or ')}`)
}

function commandHints(program: Command, words: string): string[] {
  // Docker and Compose have `logs`, `ps` and `restart` at the top level.
  const withNoun = program.commands
    .filter((noun) => ['service', 'stack'].includes(noun.name()))
    .filter(({ commands }) => commands.some((verb) => verb.name() === words))
    .map((noun) => `${noun.name()} ${words}`)
  return [meantCommands.get(words) ?? withNoun].flat().map((line) => `\`meshctl ${line}\``)
}

function flagHints({ options }: Command, words: readonly string[]): string[] {
  const spellings = options.flatMap(({ long, short }) => [long, short])
  const names = words.map((word) => word.replace(/=.*/s, ''))
  const hasBareFile = /^[^-].*\.ya?ml$/.test(words[0] ?? '')
  return [...new Set(hasBareFile ? ['-f', ...names] : names)]
    .filter((name) => !spellings.includes(name))
    .flatMap((name) => meantFlags.get(name) ?? `${name}-add`)
    .filter((hint) => spellings.includes(hint.split(' ')[0]))
}
