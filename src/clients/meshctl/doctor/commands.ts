import { Option, type Command } from 'commander'
import type { WithSession } from '../session/session.ts'
import type { DoctorFlags } from './doctor.ts'

const doctorHelp = `
Checks engines, kernels, the cluster ports between all nodes, clocks, disks, Raft,
certificates, published ports, and traffic and DNS on overlay networks. It changes
nothing, and needs no quorum. On a worker it checks only that node.

Exit codes:
  0  no errors
  5  meshd does not respond, is locked, or is in no cluster
  8  errors were found, or with --strict warnings`

const bundleHelp = `
The archive holds each node's recent logs, versions, settings, tables and metrics,
the cluster's objects, and the report of \`meshctl doctor\`. It holds no secrets,
keys, environment values or arguments, but it does hold names and addresses.`

/** Declares `doctor` and `debug bundle`. Their code is loaded only when they run. */
export function addDoctorCommands(program: Command, withSession: WithSession): void {
  program
    .command('doctor')
    .description('Check every node, and explain how to repair what is wrong')
    .addOption(new Option('--format <format>', 'Output format').choices(['text', 'json']))
    .option('--strict', 'Exit with 8 after warnings too')
    .addHelpText('after', doctorHelp)
    .action(
      withSession(async (session, flags: DoctorFlags) =>
        (await import('./doctor.ts')).runDoctor(session, flags),
      ),
    )
  program
    .command('debug')
    .description('Collect information for a bug report')
    .command('bundle')
    .description('Save the logs and state of all nodes, without secrets, as a .tar.gz')
    .option('-o, --output <file>', 'The file to write (default meshd-debug-TIME.tar.gz)')
    .addHelpText('after', bundleHelp)
    .action(
      withSession(async (session, flags: { readonly output?: string }) =>
        (await import('./bundle.ts')).saveBundle(session, flags),
      ),
    )
}
