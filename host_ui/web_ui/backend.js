// The backend produces view states and executes commands. It calls
//   listener.onConnect(about)        with static information, such as the lessons' titles
//   listener.onViewState(viewState)  with each view state from host_ui/web_ui/presenter.py
//   listener.onProgress(bytes)       with the download progress
//   listener.onDisconnect(reason)    when the nodes have stopped; it restarts them if it can

// Generous, because a lesson's scenario takes long on a slow phone.
const STUCK_S = 20;

/** Simulated nodes that run in a web worker. */
export class Backend {
  constructor(listener) {
    this.listener = listener;
    this.connect();
  }

  connect() {
    this.worker = new Worker("worker.js", { type: "module" });
    this.worker.onmessage = ({ data }) => {
      if (data.viewState) {
        this.armWatchdog();
        this.listener.onViewState(JSON.parse(data.viewState));
      } else if (data.about) {
        this.listener.onConnect(JSON.parse(data.about));
      } else {
        this.listener.onProgress(data.loaded);
      }
    };
    this.worker.onerror = (error) => {
      this.listener.onDisconnect(`The nodes have stopped: ${error.message || "this browser may be too old"}`);
    };
  }

  /** Count the seconds without a view state, from `silentSeconds` on. At STUCK_S, replace the worker. */
  armWatchdog(silentSeconds = 0) {
    clearTimeout(this.watchdog);
    if (silentSeconds >= STUCK_S) {
      this.replaceWorker();
      return;
    }
    // A hidden or frozen tab, or a sleeping computer, also stalls the worker. Such time must not count, so
    // the seconds are counted one by one, and only while the page is visible.
    this.watchdog = setTimeout(() => this.armWatchdog(document.hidden ? 0 : silentSeconds + 1), 1000);
  }

  /** Replace the worker, which is the only way to stop an app that blocks the interpreter. */
  replaceWorker() {
    this.worker.terminate();
    this.listener.onDisconnect("Your app blocked this page. The nodes are restarting.");
    this.connect();
  }

  sendCommand(...command) {
    this.worker.postMessage(command);
  }
}
