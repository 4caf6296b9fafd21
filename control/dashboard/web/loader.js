// The entry point, and recovery from modules that fail to load.
//
// Chromium aborts all requests when an address of its machine changes, as happens when a cluster or a container starts.
// A browser never repeats a failed import, so only a reload helps. The URL keeps what was shown.

/** Minimum time between two reloads, in milliseconds. It ends the loop if the server is gone. */
const RELOAD_INTERVAL = 10_000;

/**
 * Waits for an import, and reloads the page if it fails.
 * @template Module
 * @param {Promise<Module>} loading
 */
export async function load(loading) {
  try {
    return await loading;
  } catch (error) {
    if (Date.now() - Number(sessionStorage.getItem('reloaded')) > RELOAD_INTERVAL) {
      sessionStorage.setItem('reloaded', String(Date.now()));
      location.reload();
    }
    throw error;
  }
}

load(import('./app.js'));
