// Reads the command from a line before anything is declared, so that only its code has to load.

/** The spellings of the flags that choose the daemon. Each takes a value. */
export const connectionSpellings = {
  host: ['-H', '--host'],
  context: ['-c', '--context'],
  tlsDir: ['--tls-dir'],
} as const

/** The flags that print a text in place of running a command. */
export const helpFlags: readonly string[] = ['-h', '--help', '-v', '--version']

const connectionFlags: ReadonlySet<string> = new Set(Object.values(connectionSpellings).flat())

/** Returns a command line without the connection flags at its start. */
export function commandWords(args: readonly string[]): readonly string[] {
  let at = 0
  for (; at < args.length; at++) {
    const [name = '', value] = args[at]?.split('=') ?? []
    if (!connectionFlags.has(name)) break
    if (value === undefined) at++
  }
  return args.slice(at)
}

/** Returns the finished words of the line that `__complete` is given. Null for another command. */
export function completedWords(words: readonly string[]): readonly string[] | null {
  return words[0] === '__complete' && words[1] === '--' ? commandWords(words.slice(2, -1)) : null
}
