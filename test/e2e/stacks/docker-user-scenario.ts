// The wiring of the check of DOCKER-USER. The rules are in test/src/model/firewall/filter.test.ts.
import assert from 'node:assert/strict'
import { eventually } from '#test/support/eventually.ts'
import { meshctl } from '#test/support/fakes/fake-io.ts'
import { ok } from '#test/support/meshctl.ts'
import { timeoutMs, type Scenario } from '../engines/scenario-context.ts'
import { onHost } from '../networks/echo-service.ts'

const port = 18_597
const input = `
services:
  db: {image: busybox, command: httpd -f, stop_signal: SIGKILL, ports: ["${port}:80"]}
`
const rule = `-p tcp -m conntrack --ctorigdstport ${port} -j DROP`

export const dockerUserRule: Scenario = {
  name: 'a port that a rule in DOCKER-USER would close stops a deploy, and the doctor names it',
  only: 'docker',
  async run({ machines: [n1, n2] }) {
    const args = ['stack', 'deploy', '--detach', '--resolve-image=never', '-c', '-', 'guarded']
    const deploy = (...flags: string[]) =>
      meshctl(n1.daemon.socketPath, [...args, ...flags], { input, speedup: 1 })
    const finding = new RegExp(`DOCKER-USER would close ${port}/tcp`)
    const doctor = async (): Promise<string> => (await n1.daemon.meshctl('doctor')).stdout

    await onHost(n2, `iptables -I DOCKER-USER ${rule}`)
    try {
      const refused = await deploy()
      assert.equal(refused.code, 4)
      assert.match(refused.err, new RegExp(`on ${n2.name}, a rule in ${finding.source}`))

      assert.equal((await deploy('--accept', `guard:port/${port}/tcp:DOCKER-USER`)).code, 0)
      await eventually(async () => assert.match(await doctor(), finding), timeoutMs)

      await onHost(n2, `iptables -I INPUT ${rule}`)
      assert.doesNotMatch(await doctor(), finding)
    } finally {
      await onHost(n2, `iptables -D DOCKER-USER ${rule}; iptables -D INPUT ${rule} || true`)
      await ok(n1, 'stack', 'rm', 'guarded')
    }
  },
}
