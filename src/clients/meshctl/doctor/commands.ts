import { Option, type Command } from 'commander'
import type { WithSession } from '../session/session.ts'
import type { DoctorFlags } from './doctor.ts'

const doctorHelp = `
Checks engines, kernels, the cluster ports between all nodes, clocks, disks, Raft,
certificates, published ports, and traffic and DNS on overlay networks. It changes
nothing, and needs no quorum. On a worker it checks only that node. Before a
join it checks the machine: its engine, kernel, ports, memory and disk.

Exit codes:
  0  no errors
  5  meshd does not respond, is locked, or was removed from its cluster
  8  errors were found, or with --strict warnings`

const bundleHelp = `
A bundle holds each node's recent logs, versions, settings, tables and metrics,
the cluster's objects, and the report. It holds no secrets, keys, environment
values or arguments, but it does hold names and addresses.`

/** Declares the command `meshctl doctor`. Its code is loaded only when it runs. */
export function addDoctorCommands(program: Command, withSession: WithSession): void {
  const bundleOption = new Option(
    '--bundle [file]',
    'Save the report, logs and state for a bug report (default meshd-debug-TIME.tar.gz)',
  )
  program
    .command('doctor')
    .description('Check every node, and explain how to repair what is wrong')
    .addOption(new Option('--format <format>', 'Output format').choices(['text', 'json']))
    .option('--strict', 'Exit with 8 for warnings too, and not only for errors')
    .option('--verbose', 'Also list each check, with what it did and did not cover')
    .addOption(bundleOption.conflicts(['format', 'strict']))
    .addHelpText('after', `${doctorHelp}\n${bundleHelp}`)
    .action(
      withSession(async (session, flags: DoctorFlags) =>
        flags.bundle === undefined
          ? (await import('./doctor.ts')).runDoctor(session, flags)
          : (await import('./bundle.ts')).saveBundle(session, flags.bundle),
      ),
    )
}
