// The flags and aliases that all commands share.
import { Option, type Command } from 'commander'
import { connectionSpellings } from './command-words.ts'
import type { ConnectionFlags } from './session/connection.ts'

const dockerAliases: Readonly<Record<string, string>> = { ls: 'list', rm: 'remove' }

/** Gives every `ls` and `rm` below `command` the alias that it has in Docker. */
export function addDockerAliases(command: Command): void {
  const alias = dockerAliases[command.name()]
  if (alias !== undefined && !command.aliases().includes(alias)) command.alias(alias)
  for (const child of command.commands) addDockerAliases(child)
}

const connectionOptions = [
  {
    key: 'host',
    value: '<host>',
    help: 'Daemon to connect to: unix://, tcp:// or ssh:// (env MESH_HOST)',
  },
  {
    key: 'context',
    value: '<name>',
    help: 'Context to use (env MESH_CONTEXT, default: the current one)',
  },
  {
    key: 'tlsDir',
    value: '<folder>',
    help: 'Folder with ca.pem, cert.pem and key.pem, for tcp:// (env MESH_TLS_DIR)',
  },
] as const

const spellingsOf = ({ short, long }: Option): string[] => [short ?? [], long ?? []].flat()

/**
 * Lets the connection flags stand anywhere on the line, and stores their values in `flags`. A command
 * keeps its own meaning of a spelling, such as `service create --host` and `stack deploy -c`.
 */
export function addConnectionFlags(command: Command, flags: ConnectionFlags): void {
  const taken = command.options.flatMap(spellingsOf)
  for (const { key, value, help } of connectionOptions) {
    const spellings = connectionSpellings[key].filter((spelling) => !taken.includes(spelling))
    if (spellings.length === 0) continue
    const option = new Option(`${spellings.join(', ')} ${value}`, help).hideHelp(
      command.parent !== null,
    )
    command.addOption(option.argParser((text) => (flags[key] = text)))
  }
  for (const child of command.commands) addConnectionFlags(child, flags)
}
