// Builds the image of placeholder containers on the local engine, so that it needs no registry.
import { engineFault } from '../containers/engine-fault.ts'
import { readJsonLines, type DockerCalls } from '../containers/docker/calls.ts'
import { tarStream } from '../containers/whoami/whoami-image.ts'
import { placeholderLabel } from '#model/edge/aliases/alias.ts'

const repo = 'meshd/pause'
const tag = '1'

/** The ELF machine number and the instructions of a program that sleeps for ever. */
const programs = {
  x64: {
    machine: 62,
    code: [
      'b822000000', // mov eax, 34 (pause)
      '0f05', // syscall
      'ebf7', // jmp start
    ],
  },
  arm64: {
    machine: 183,
    code: [
      '000080d2', // mov x0, 0
      '010080d2', // mov x1, 0
      '020080d2', // mov x2, 0
      '030080d2', // mov x3, 0
      '280980d2', // mov x8, 73 (ppoll)
      '010000d4', // svc 0
      'faffff17', // b start
    ],
  },
}

const fileHeaderBytes = 64
const programHeaderBytes = 56
const loadAddress = 0x400000

/**
 * Returns a static executable that sleeps for ever (elf(5)). Node in its place would take 40 MB of
 * memory for each network, and its image seconds to import.
 */
function pauseProgram(arch: keyof typeof programs): Buffer {
  const { machine, code } = programs[arch]
  const codeAt = fileHeaderBytes + programHeaderBytes
  const file = Buffer.concat([Buffer.alloc(codeAt), Buffer.from(code.join(''), 'hex')])

  file.write('7f454c46020101', 'hex') // e_ident: 64 bits, little-endian
  file.writeUInt16LE(2, 16) // e_type: ET_EXEC
  file.writeUInt16LE(machine, 18)
  file.writeUInt32LE(1, 20) // e_version
  file.writeUInt32LE(loadAddress + codeAt, 24) // e_entry
  file.writeUInt32LE(fileHeaderBytes, 32) // e_phoff
  file.writeUInt16LE(fileHeaderBytes, 52) // e_ehsize
  file.writeUInt16LE(programHeaderBytes, 54) // e_phentsize
  file.writeUInt16LE(1, 56) // e_phnum

  const segment = file.subarray(fileHeaderBytes)
  segment.writeUInt32LE(1, 0) // p_type: PT_LOAD
  segment.writeUInt32LE(5, 4) // p_flags: PF_R | PF_X
  segment.writeUInt32LE(loadAddress, 16) // p_vaddr
  segment.writeUInt32LE(file.length, 32) // p_filesz
  segment.writeUInt32LE(file.length, 40) // p_memsz
  segment.writeUInt32LE(0x10000, 48) // p_align
  return file
}

/**
 * Imports the image unless the engine has it, and returns its name.
 *
 * @throws MeshError if the engine fails.
 */
export async function ensurePauseImage(calls: DockerCalls): Promise<string> {
  const image = `${repo}:${tag}`
  const found = await calls.find(() => calls.docker.getImage(image).inspect())
  if (found?.Config.Labels?.[placeholderLabel] !== undefined) return image

  const bytes = pauseProgram(process.arch === 'arm64' ? 'arm64' : 'x64')
  const archive = await tarStream([{ path: 'pause', content: { bytes }, isExecutable: true }])
  await calls.run(async (abortSignal) => {
    const changes = ['ENTRYPOINT ["/pause"]', `LABEL ${placeholderLabel}=image`]
    const options = { repo, tag, changes, abortSignal }
    for await (const { error } of readJsonLines(await calls.docker.importImage(archive, options))) {
      if (typeof error === 'string') throw engineFault('engine/refused', error)
    }
  })
  return image
}
