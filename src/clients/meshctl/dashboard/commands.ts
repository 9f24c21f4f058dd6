import type { Command } from 'commander'
import type { LocalSession } from '../session/connection.ts'
import type { WithSession } from '../session/session.ts'
import { serveDashboard, type DashboardFlags } from './dashboard.ts'

/** Declares the command `meshctl dashboard`. */
export function addDashboardCommand(
  program: Command,
  withSession: WithSession,
  { connection }: LocalSession,
): void {
  program
    .command('dashboard')
    .description('Open the dashboard in a browser, and serve it until Ctrl-C')
    .option('-p, --port <port>', 'Port on 127.0.0.1 (default: any free port)')
    .option('--no-open', 'Only print the address')
    .option('--read-only', 'Allow no scaling, restart or rollback, whatever your role')
    .action(
      withSession((session, flags: DashboardFlags) => serveDashboard(session, connection, flags)),
    )
}
