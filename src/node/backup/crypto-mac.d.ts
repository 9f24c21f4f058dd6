// `createMac` of Node 26, which `@types/node` lacks.
declare module 'node:crypto' {
  interface Mac {
    update(data: Uint8Array): Mac
    final(): Buffer
  }
  function createMac(algorithm: 'poly1305', key: Uint8Array): Mac
}
