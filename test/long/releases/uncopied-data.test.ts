// Failed releases of a site whose volume has a folder that no restore point copies.
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { enginesUnavailable } from '#test/e2e/engines/run-scenarios.ts'
import { EngineFixture } from '#test/support/docker/engine-fixture.ts'
import { meshctl } from '#test/support/fakes/fake-io.ts'

function fileOf(script: string, exclude: string): string {
  const web = {
    image: 'busybox',
    command: ['sh', '-c', script],
    restart: 'always',
    stop_signal: 'SIGKILL',
    volumes: ['data:/data'],
    deploy: {
      labels: { 'mesh.backup.exclude': exclude },
      placement: { constraints: ['node.role==worker'] },
      update_config: { monitor: '3s' },
    },
  }
  return JSON.stringify({ services: { web }, volumes: { data: {} } })
}

test(
  'a release goes back until it has written to data without a copy',
  { skip: enginesUnavailable() },
  async () => {
    await using fixture = await EngineFixture.ofEngines(['current', 'current', 'current'], {
      place: (_lan, number) => ({ role: number === 1 ? 'manager' : 'worker' }),
    })
    const { socketPath } = fixture.machines[0].daemon

    for (const [stack, exclude] of [
      ['part', '/data/thumbs'],
      ['whole', '/data'],
    ] as const) {
      const deploy = (script: string) =>
        meshctl(socketPath, ['stack', 'deploy', '--resolve-image=never', '-c', '-', stack], {
          input: fileOf(script, exclude),
          speedup: 1,
        })

      const good = await deploy(
        'test -d /data/thumbs || { mkdir /data/thumbs; echo small >/data/thumbs/1; }; exec sleep 900',
      )
      assert.equal(good.code, 0, good.err)
      const harmless = await deploy('chown -R 1 /data; exit 1')
      assert.equal(harmless.code, 7, harmless.err)

      const harmful = await deploy('echo larger >/data/thumbs/1; exit 1')
      assert.equal(harmful.code, 1, harmful.err)
      assert.match(harmful.err, new RegExp(`has changed since .*\\(${stack}_data/thumbs/1\\)`))
      assert.match(harmful.err, new RegExp(`try: \`meshctl stack rollback --to 1 ${stack}\``))
    }
  },
)
