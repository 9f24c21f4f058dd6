import { Option, type Command } from 'commander'
import type { WithSession } from '../session/session.ts'
import type { TapFlags } from './tap.ts'

const help = `
You see the requests to routes of the edge, to published HTTP ports, and between services to the
ports in the label mesh.http. The output begins with a few failed, refused and slow requests of the
last hour. It has no bodies, no values of query parameters, and no headers except Host and
User-Agent. The status 499 means that the client left before the response.

--since, --until and --id search the failed and slow requests that each node keeps for up to seven
days, and then exit. In a line, node is the node of the task, and via is the node that answered.

Each line names the phases of the request that took at least 100 ms:
  guards   Running the middlewares, such as a login check
  wait     Waiting for a ready task
  connect  Connecting to the task
  answer   Waiting for the task's response to begin
  send     Sending the response to the client

Examples:
  meshctl tap --errors
  meshctl tap --id 975098a3c316b602-1f
  meshctl tap shop.example.com --since 3h --until 2h
  meshctl tap shop.example.com --min-duration 500ms
  meshctl tap shop_web --status 5xx --no-stream
  meshctl tap shop_api --client shop_web --summary
  meshctl tap --format '{{.Status}} {{.Task}} {{.AnswerMs}}'`

const lookupFlags = ['since', 'until', 'id']

/** Declares the command `meshctl tap`. Its code is loaded only when it runs. */
export function addTapCommand(program: Command, withSession: WithSession): void {
  program
    .command('tap [service|stack|host]')
    .description(
      'Show the HTTP requests of all nodes as they complete, with the time that each phase took',
    )
    .option('--status <list>', 'Show only these statuses, such as 404,5xx')
    .option('--path <prefix>', 'Show only paths that begin with this')
    .option('--client <client>', 'Show only requests from this address, subnet or service')
    .option('--min-duration <duration>', 'Show only requests that took at least this long')
    .option('--route <name>', 'Show only this route')
    .option(
      '--since <time>',
      'Show the kept requests since this time, such as 2h or 2026-01-02T15:04',
    )
    .option('--until <time>', 'Show the kept requests before this time')
    .option('--id <id>', 'Show the request with this id, which an error page names')
    .addOption(
      new Option(
        '--summary',
        'Show live tables by path, network and user agent; in a pipe, print them every 5 s',
      ).conflicts(lookupFlags),
    )
    .addOption(
      new Option(
        '--errors',
        'Count the failed requests and TLS handshakes of the last day, by reason',
      ).conflicts(['status', 'path', 'client', 'minDuration', 'route', 'summary', ...lookupFlags]),
    )
    .option('--no-stream', 'Print the earlier requests, or one summary, and exit')
    .option('--format <format>', 'Output format: json, or a Go template')
    .addHelpText('after', help)
    .action(
      withSession(async (session, target: string | undefined, flags: TapFlags) =>
        (await import('./tap.ts')).showTap(session, target, flags),
      ),
    )
}
