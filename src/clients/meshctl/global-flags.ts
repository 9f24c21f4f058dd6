// The flags and aliases that all commands share.
import { Option, type Command } from 'commander'
import type { ConnectionFlags } from './session/connection.ts'

const dockerAliases: Readonly<Record<string, string>> = { ls: 'list', rm: 'remove' }

/** Gives every `ls` and `rm` below `command` the alias that it has in Docker. */
export function addDockerAliases(command: Command): void {
  const alias = dockerAliases[command.name()]
  if (alias !== undefined && !command.aliases().includes(alias)) command.alias(alias)
  for (const child of command.commands) addDockerAliases(child)
}

const connectionOptions = [
  [
    'host',
    '-H',
    '--host',
    '<host>',
    'Daemon to connect to: unix://, tcp:// or ssh:// (env MESH_HOST)',
  ],
  [
    'context',
    '-c',
    '--context',
    '<name>',
    'Context to use (env MESH_CONTEXT, default: the current one)',
  ],
  [
    'tlsDir',
    '',
    '--tls-dir',
    '<folder>',
    'Folder with ca.pem, cert.pem and key.pem, for tcp:// (env MESH_TLS_DIR)',
  ],
] as const

/**
 * Lets the connection flags stand anywhere on the line, and stores their values in `flags`. A command
 * keeps its own meaning of a spelling, such as `service create --host` and `stack deploy -c`.
 */
export function addConnectionFlags(command: Command, flags: ConnectionFlags): void {
  const isTaken = (spelling: string): boolean =>
    command.options.some(({ short, long }) => short === spelling || long === spelling)
  for (const [key, short, long, value, help] of connectionOptions) {
    const spellings = [short, long].filter((spelling) => spelling !== '' && !isTaken(spelling))
    if (spellings.length === 0) continue
    const option = new Option(`${spellings.join(', ')} ${value}`, help).hideHelp(
      command.parent !== null,
    )
    command.addOption(option.argParser((text) => (flags[key] = text)))
  }
  for (const child of command.commands) addConnectionFlags(child, flags)
}

/** Returns the first word of a command line after its connection flags. */
export function firstWord(args: readonly string[]): string | undefined {
  const spellings = new Set<string>(connectionOptions.flatMap(([, short, long]) => [short, long]))
  for (let at = 0; at < args.length; at++) {
    const [name = '', value] = args[at]?.split('=') ?? []
    if (name === '' || !spellings.has(name)) return args[at]
    if (value === undefined) at++
  }
  return undefined
}
