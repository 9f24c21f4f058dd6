import type { Command } from 'commander'
import { dataKinds, type DataKind } from '#model/secrets/data-object.ts'
import {
  createData,
  inspectData,
  listData,
  removeData,
  rotateData,
  type DataSession,
} from './data.ts'
import { withWaitFlags } from '../rollout/wait.ts'
import { collect, withInspectFlags, withListFlags } from '../flags/common-flags.ts'
import type { WithSession } from '../session/session.ts'

const fileHint = '(run with --help for usage; to read a piped value, name - as the file)'

/** Declares `meshctl secret` and `meshctl config` with their subcommands. */
export function addDataCommands(program: Command, withSession: WithSession): void {
  for (const kind of dataKinds) addGroup(kind, program, withSession)
}

function addGroup(kind: DataKind, program: Command, withSession: WithSession): void {
  const group = program.command(kind).description(`Manage ${kind}s`)
  const withKind = <Rest extends unknown[]>(
    action: (session: DataSession, ...rest: Rest) => Promise<void>,
  ) => withSession<Rest>((session, ...rest) => action({ ...session, kind }, ...rest))
  group
    .command('create <name> <file>')
    .description(`Create a ${kind} from a file, or from standard input if the file is -`)
    .option('-l, --label <key=value>', `Add a ${kind} label`, collect)
    .option(
      '--template-driver <driver>',
      'With golang, the data is a Go template that is filled in for each task',
    )
    .showHelpAfterError(fileHint)
    .action(withKind(createData))
  withListFlags(group.command('ls').description(`List ${kind}s`)).action(withKind(listData))
  withInspectFlags(
    group.command(`inspect <${kind}...>`).description(`Show details of ${kind}s`),
  ).action(withKind(inspectData))
  withWaitFlags(group.command('rotate <name> <file>'))
    .description(
      `Store new data as the next version of a ${kind}, and update the services that use it`,
    )
    .option('--dry-run', 'Print what would change, and change nothing')
    .showHelpAfterError(fileHint)
    .action(withKind(rotateData))
  group
    .command(`rm <${kind}...>`)
    .description(`Remove ${kind}s with all their versions`)
    .action(withKind(removeData))
}
