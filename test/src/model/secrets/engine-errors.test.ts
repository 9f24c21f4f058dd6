import assert from 'node:assert/strict'
import { test } from 'node:test'
import { describeFault } from '#mesh/base/mesh-error.ts'
import { withHiddenValues } from '#model/secrets/hidden-values.ts'
import { toEngineFault } from '#node/containers/docker/calls.ts'

const start = 'OCI runtime create failed: unable to start container process:'
const mount = 'error while mounting volume: failed to mount local volume: mount //nas/x:/data'
const shownByError = {
  [`${mount}, data: addr=nas,password=a: b,vers=3: connection refused`]: `${mount}, data: [hidden]: connection refused`,
  [`${start} exec: "redis --pass a": executable file not found in $PATH: unknown`]: `${start} exec: "redis [hidden]": executable file not found`,
  [`${start} exec: "/redis --pass \\"a\\"": stat /redis --pass "a": no such file or directory: unknown`]: `${start} exec: "/redis [hidden]": no such file or directory`,
  [`${start} exec: "PW=a": executable file not found in $PATH: unknown`]: `${start} exec: "PW=[hidden]": executable file not found`,
  [`${start} exec: "PW=a/b c": stat PW=a/b c: no such file or directory: unknown`]: `${start} exec: "PW=[hidden]": no such file or directory`,
  [`${start} exec: "redis": executable file not found in $PATH: unknown`]: null,
  [`${mount}, flags: 0x1000: no such file or directory`]: null,
}

test("an engine's error loses the options of a mount and the arguments of a command", () => {
  for (const [error, hidden] of Object.entries(shownByError)) {
    const fault = toEngineFault(Object.assign(new Error(error), { statusCode: 500 }))
    assert.equal(describeFault(fault), hidden ?? error)
    assert.equal(withHiddenValues({ Error: error }).Error, hidden ?? error)
  }
})

test("a reader gets only the first word of a container's program", () => {
  const shown = withHiddenValues([
    { Path: 'redis --pass a' },
    { Path: 'PW=a b' },
    { Path: '/bin/sh' },
  ])
  assert.deepEqual(shown, [
    { Path: 'redis [hidden]' },
    { Path: 'PW=[hidden]' },
    { Path: '/bin/sh' },
  ])
})
