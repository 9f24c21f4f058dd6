import type { Command } from 'commander'
import type { WithSession } from '../session/session.ts'
import { serveDashboard } from './dashboard.ts'

/** Declares the command `meshctl dashboard`. */
export function addDashboardCommand(program: Command, withSession: WithSession): void {
  program
    .command('dashboard')
    .description('Open the dashboard in a browser, and serve it until Ctrl-C')
    .option('-p, --port <port>', 'Port on 127.0.0.1 (default: any free port)')
    .option('--no-open', 'Only print the address')
    .option('--read-only', 'Allow no scaling, restart or rollback, whatever your role')
    .action(withSession(serveDashboard))
}
