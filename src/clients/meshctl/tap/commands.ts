import { Option, type Command } from 'commander'
import type { WithSession } from '../session/session.ts'
import type { TapFlags } from './tap.ts'

const help = `
It shows the edge's routes, HTTP ports, and calls to ports of mesh.http. It begins with a few failed,
refused and slow requests of the last hour. It shows no bodies or values of queries, and of the
header fields only Host and User-Agent. The status 499 means that the client left before the response.

A request's time is split into guards (middlewares), wait (for a ready task), connect, answer (until
the task's response begins) and send. A line leaves out the parts below 1 ms.

Examples:
  meshctl tap --errors
  meshctl tap shop.example.com --min-duration 500ms
  meshctl tap shop_web --status 5xx --no-stream
  meshctl tap shop_api --client shop_web --summary
  meshctl tap --format '{{.Status}} {{.Task}} {{.AnswerMs}}'`

/** Declares the command `meshctl tap`. Its code is loaded only when it runs. */
export function addTapCommand(program: Command, withSession: WithSession): void {
  program
    .command('tap [service|stack|host]')
    .description('Show the HTTP requests of all nodes as they end, and where their time went')
    .option('--status <list>', 'Show only these statuses, such as 404,5xx')
    .option('--path <prefix>', 'Show only paths that begin with this')
    .option('--client <client>', 'Show only this address, subnet or calling service')
    .option('--min-duration <duration>', 'Show only requests that took at least this long')
    .option('--route <name>', 'Show only this route')
    .option(
      '--summary',
      'Show live tables by path, network and user agent; piped, they are printed every 5 s',
    )
    .addOption(
      new Option(
        '--errors',
        'Count the failed requests and TLS handshakes of the last day, by reason',
      ).conflicts(['status', 'path', 'client', 'minDuration', 'route', 'summary']),
    )
    .option('--no-stream', 'Print only the earlier requests, or one summary')
    .option('--format <format>', 'Output format: json, or a Go template')
    .addHelpText('after', help)
    .action(
      withSession(async (session, target: string | undefined, flags: TapFlags) =>
        (await import('./tap.ts')).showTap(session, target, flags),
      ),
    )
}
