/**
 * The file operations that storage needs, on one directory. Paths are relative to that directory.
 * Every failure rejects with a `MeshError`.
 */
export interface Disk {
  /** Reads a whole file. Resolves with null if the file does not exist. */
  read(path: string): Promise<Uint8Array | null>
  /**
   * Replaces a file atomically and durably: temporary file, fsync, rename, fsync of the directory.
   * The file has mode 0600.
   */
  replace(path: string, data: Uint8Array): Promise<void>
  remove(path: string): Promise<void>
  /** Lists the file names in a directory, sorted. A missing directory is empty. */
  list(directory: string): Promise<string[]>
  /** Opens a file for appending. A missing file or directory is created durably. */
  openAppend(path: string): Promise<AppendFile>
  /** Reports the free space of the file system. */
  freeSpace(): Promise<DiskSpace>
  /** Truncates a file to `length` bytes, durably. */
  truncate(path: string, length: number): Promise<void>
}

/** The free space of a file system. */
export interface DiskSpace {
  readonly freeBytes: number
  /**
   * The directory whose file system was measured. The `storage/full` fault carries it under this
   * name.
   */
  readonly where: string
}

/** A file that is open for appending. */
export interface AppendFile {
  append(data: Uint8Array): Promise<void>
  /**
   * Calls fdatasync(2). A failure is final: the kernel may have dropped the dirty pages, so a retry
   * could report success for lost data. The caller must end the process.
   */
  sync(): Promise<void>
  close(): Promise<void>
}
