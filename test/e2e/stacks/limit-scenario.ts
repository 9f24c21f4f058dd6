// The wiring of `mesh.max-requests`. The rules are in test/src/ingress/http/max-requests.test.ts.
import assert from 'node:assert/strict'
import { eventually } from '#test/support/eventually.ts'
import { getOver } from '#test/support/http.ts'
import { ok } from '#test/support/meshctl.ts'
import { removeServices, timeoutMs, type Scenario } from '../engines/scenario-context.ts'

const port = 18_584

/** The page says whether the task was working on another request when it got this request. */
const page =
  'if mkdir /tmp/busy; then sleep 0.2; rmdir /tmp/busy; echo; echo alone; else echo; echo crowded; fi'
const script = `mkdir -p /www/cgi-bin; printf '#!/bin/sh\\n${page}\\n' >/www/cgi-bin/page; chmod +x /www/cgi-bin/page; exec httpd -f -h /www`

export const limitedRequests: Scenario = {
  name: 'mesh.max-requests keeps the surplus in the ingress, and setting it restarts nothing',
  only: 'docker',
  async run(fixture) {
    const [n1] = fixture.machines
    const flags = [`--publish=${port}:80`, `--label=mesh.ingress.${port}.protocol=http`]
    const create = ['service', 'create', '--name=limited', '--no-resolve-image', ...flags]
    await ok(n1, ...create, '--stop-signal=SIGKILL', 'busybox', 'sh', '-c', script)
    const listTasks = (): Promise<string> => ok(n1, 'service', 'ps', '--quiet', 'limited')
    const tasks = await listTasks()

    const answersOfBurst = async (): Promise<string[]> => {
      const sockets = await Promise.all([1, 2, 3, 4].map(() => fixture.connect(n1, port)))
      const replies = sockets.map((socket) => getOver(socket, {}, timeoutMs, '/cgi-bin/page'))
      return (await Promise.all(replies)).map(({ body }) => body.trim())
    }
    await eventually(async () => assert.ok((await answersOfBurst()).includes('crowded')), timeoutMs)

    await ok(n1, 'service', 'update', '--label-add=mesh.max-requests=1', 'limited')
    const allAlone = ['alone', 'alone', 'alone', 'alone']
    await eventually(async () => assert.deepEqual(await answersOfBurst(), allAlone), timeoutMs)
    assert.equal(await listTasks(), tasks)
    await removeServices(fixture, 'limited')
  },
}
