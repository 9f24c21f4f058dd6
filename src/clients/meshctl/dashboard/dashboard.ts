// `meshctl dashboard`. Its server is loaded only when the command runs.
import { spawn } from 'node:child_process'
import { once } from 'node:events'
import { CommandError, exitCodes, invalidValue } from '../session/command-error.ts'
import { selectContext, type ConnectionFlags } from '../session/connection.ts'
import { defaultContext } from '../session/context-store.ts'
import type { CliIo, Session } from '../session/session.ts'

/** The flags of `meshctl dashboard`. */
export interface DashboardFlags {
  readonly port?: string
  readonly open: boolean
  readonly readOnly?: boolean
}

/** `dashboard`: serves the dashboard on 127.0.0.1 until Ctrl-C. */
export async function serveDashboard(
  { io, client }: Session,
  connection: ConnectionFlags,
  flags: DashboardFlags,
): Promise<void> {
  const { port = '0' } = flags
  if (!/^\d+$/.test(port) || Number(port) > 65_535) {
    throw invalidValue('--port', port, 'use a number up to 65535')
  }

  const { name } = selectContext(connection, io.env)
  const isNamed = name !== '' && name !== defaultContext.name

  const { startDashboard } = await import('../../dashboard/server/dashboard-server.ts')
  await using dashboard = await startDashboard({
    client,
    port: Number(port),
    isReadOnly: flags.readOnly === true,
    contextName: isNamed ? name : undefined,
    onSignIn: (next) => io.out(`A browser signed in. For another one: ${next}\n`),
  }).catch((error: NodeJS.ErrnoException) => {
    if (error.syscall !== 'listen') throw error
    throw new CommandError(exitCodes.error, {
      what: `cannot listen on 127.0.0.1:${port}`,
      why: error.code === 'EADDRINUSE' ? 'the port is in use' : error.message,
      hint: 'choose another --port, or leave it out',
    })
  })

  const interrupt = io.watchInterrupt()
  const address = dashboard.address()
  io.out(`Dashboard: ${address}\n`)
  io.err('The address signs in one browser. Press Ctrl-C to stop.\n')
  if (io.env['SSH_CONNECTION'] !== undefined) {
    const { host, port: bound } = new URL(address)
    io.err(`To reach it from your own machine, run there: ssh -N -L ${bound}:${host} THIS-HOST\n`)
  }

  if (flags.open) openBrowser(address, io)
  if (!interrupt.aborted) await once(interrupt, 'abort')
}

/**
 * Opens the address in the user's browser. Without a display or `$BROWSER` it does nothing, because
 * `xdg-open` would start a text browser, which cannot show the dashboard.
 */
function openBrowser(address: string, io: CliIo): void {
  const hasDisplay = Boolean(io.env['DISPLAY'] || io.env['WAYLAND_DISPLAY'])
  const opener = process.platform === 'darwin' ? 'open' : hasDisplay ? 'xdg-open' : undefined
  const command = io.env['BROWSER'] || opener
  if (command === undefined) return
  spawn(command, [address], { stdio: 'ignore', detached: true })
    .once('error', () => io.err(`warning: cannot run ${command}; open the address yourself\n`))
    .unref()
}
