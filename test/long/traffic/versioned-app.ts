// A web application with versions, and clients for it inside and outside a cluster of real engines.
import {
  createService,
  execInTask,
  idle,
  waitForSingleTask,
} from '#test/e2e/engines/scenario-context.ts'
import type { EngineFixture } from '#test/support/docker/engine-fixture.ts'
import { getOver, type TestResponse } from '#test/support/http.ts'
import { ok } from '#test/support/meshctl.ts'

const script = `mkdir -p /www/cgi-bin /data; echo $VERSION > /www/index.html
printf '#!/bin/sh\\nprintf "Status: %s X\\\\r\\\\n\\\\r\\\\n"\\n' \${STATUS:-200} > /www/cgi-bin/api
chmod +x /www/cgi-bin/api; ln -s /data /www/data; date >> /data/starts; exec httpd -f -p 80 -h /www`

/** `/` has `$VERSION`, `/cgi-bin/api` has the status `$STATUS`, and `/data/starts` a line for each start. */
export const app = ['busybox', 'sh', '-c', script]

/** Requests a path from outside, through each node in turn. */
export function clientOf(fixture: EngineFixture, port: number) {
  let sent = 0
  return async (path = '/', headers: Record<string, string> = {}): Promise<TestResponse> => {
    const machine = fixture.machines[sent++ % 3] ?? fixture.machines[0]
    return getOver(await fixture.connect(machine, port), headers, 60_000, path)
  }
}

/** Creates the network `inner` with one task. Returns a function that runs a script in that task. */
export async function startInnerClient(fixture: EngineFixture) {
  await ok(fixture.machines[0], 'network', 'create', '-d', 'overlay', 'inner')
  await createService(fixture, 'client', ['--network', 'inner'], idle)
  const task = await waitForSingleTask(fixture, 'client')
  return (command: string): Promise<string> => execInTask(task, 'sh', '-c', command)
}

/** Sends requests one after the other until `work` ends. Returns its result, and their statuses. */
export async function whileSending<Result>(
  send: () => Promise<TestResponse>,
  work: Promise<Result>,
  pauseMs = 50,
): Promise<{ result: Result; statuses: number[] }> {
  const statuses: number[] = []
  let isDone = false
  const done = work.finally(() => (isDone = true))
  done.catch(() => {})
  while (!isDone) {
    statuses.push((await send()).status)
    await new Promise((resolve) => setTimeout(resolve, pauseMs))
  }
  return { result: await done, statuses }
}
