// Adds what meshctl uses of Node 26 to an earlier Node. `test/long/package/client.test.ts` finds what is missing here.
/* oxlint-disable import/no-unassigned-import -- A polyfill changes the globals. */
import 'core-js/es/async-disposable-stack/index.js'
import 'core-js/es/disposable-stack/index.js'
import 'core-js/es/map/get-or-insert-computed.js'
import 'core-js/es/map/get-or-insert.js'
import 'core-js/es/weak-map/get-or-insert-computed.js'
import 'core-js/es/weak-map/get-or-insert.js'
import 'temporal-polyfill/global'

const fs = process.getBuiltinModule('node:fs')

fs.mkdtempDisposableSync ??= (prefix) => {
  const path = fs.mkdtempSync(prefix)
  const remove = () => fs.rmSync(path, { recursive: true, force: true })
  return { path, remove, [Symbol.dispose]: remove }
}
