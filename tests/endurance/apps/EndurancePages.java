package example;

import jakarta.servlet.http.HttpServletRequest;
import jakarta.servlet.http.HttpSession;
import java.util.Objects;
import org.springframework.web.bind.annotation.PostMapping;
import org.springframework.web.bind.annotation.RestController;

/** Gives the servlet site of the Spring suite the same pages as the other two sites. */
@RestController
public class EndurancePages {
  @PostMapping("/browse")
  void browse(HttpSession session) {
    session.setAttribute("cart", "fig");
  }

  @PostMapping({"/read", "/write"})
  String visit(HttpServletRequest request, String note) {
    String user = request.getRemoteUser();
    HttpSession session = request.getSession(false);
    Object previousNote = session == null ? null : session.getAttribute("note");
    if (user != null && note != null) {
      session.setAttribute("note", note);
    }
    return Objects.toString(user, "") + ":" + Objects.toString(previousNote, "");
  }
}
