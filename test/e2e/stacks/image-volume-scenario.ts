import assert from 'node:assert/strict'
import type { DoctorReport } from '#model/diagnosis/report.ts'
import { importImage } from '#test/support/docker/program-image.ts'
import { meshctl } from '#test/support/fakes/fake-io.ts'
import { ok } from '#test/support/meshctl.ts'
import type { Scenario } from '../engines/scenario-context.ts'

const image = 'own-volume:1'
const input = `
services:
  db:
    image: ${image}
    command: [sh, -c, "touch /data/orders /cache/page; mkdir /empty/folder; exec sleep 900"]
    stop_signal: SIGKILL
    deploy:
      mode: global
      labels: { mesh.volume.cache: /cache }
      update_config: { monitor: 200ms }
`

/** A global service, so that each version of the engine has a task. */
export const imageVolumes: Scenario = {
  name: "a deploy names an image's own VOLUME, and the doctor warns while it holds files",
  only: 'docker',
  async run(fixture) {
    const [n1] = fixture.machines
    await importImage(fixture, image, { changes: ['VOLUME /data /cache /empty'] })
    const args = ['stack', 'deploy', '--resolve-image=never', '-c', '-', 'unkept']
    const { code, err } = await meshctl(n1.daemon.socketPath, args, { input, speedup: 1 })
    try {
      assert.equal(code, 0, err)
      assert.deepEqual(err.match(/- db-[\w:/]+/g), ['- db-data:/data', '- db-empty:/empty'])

      const { stdout } = await n1.daemon.meshctl('doctor', '--format', 'json')
      const { Findings } = JSON.parse(stdout) as DoctorReport
      const own = Findings.filter(
        (it) => it.Check === 'volumes' && it.Problem.includes('unkept_db'),
      )
      assert.deepEqual(
        own.map(({ Severity, Problem, Nodes }) => [
          Severity,
          /"(.*)"/.exec(Problem)?.[1],
          Nodes.length,
        ]),
        [['warning', '/data', fixture.machines.length]],
      )
    } finally {
      await ok(n1, 'stack', 'rm', 'unkept')
    }
  },
}
